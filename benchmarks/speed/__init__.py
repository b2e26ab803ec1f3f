"""Time commands, searches and forward passes."""
