"""Check sound and harmful checkpoints against one baseline."""
