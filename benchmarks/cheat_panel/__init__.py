"""Heatmaps that try to win the recommended table without explaining better than Grad-CAM."""
