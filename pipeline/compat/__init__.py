"""What earlier releases need: their names of modules, classes and settings, and their rows."""
