# pixel-quorum findings out=runs/mine
defaults:
  - findings_schema
  - _self_

out: ???  # The run directory, which must hold results of `pixel-quorum evaluate`.
method: null  # The method whose orders are used. null chooses the run's best MoXI search.
images: 24  # The largest number of a group's images from which its cues are estimated.
groups: 10000  # The largest number of groups to test. Large groups are tested first.
confidence: 0.95  # The confidence level of the intervals.
boxes:  # Bounding boxes, used to report how much of the evidence lies outside the objects.
  field: boxes  # The field of a sample's JSON that holds the boxes. null ignores boxes.
  form: xyxy  # xyxy (left, top, right, bottom) | xywh (left, top, width, height)
to: null  # A directory to export the findings' images to, as a table and as a FiftyOne dataset.
retry: none  # none | failed. With failed, rows that failed earlier are computed again.
plugins: []  # Packages whose classes the run's stored settings may name, such as plugins=[mypkg].
