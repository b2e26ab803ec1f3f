# A control: an edge detector.
sobel_edges:
  _target_: pipeline.attribution.methods.controls.SobelEdges
