"""The study that classifies a baseline's images with a checkpoint, before any method runs."""
