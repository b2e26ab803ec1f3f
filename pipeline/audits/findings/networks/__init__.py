"""The engine programs that read the model's feature maps, or that run a released helper network."""
