"""The presets of the components that only the tables of papers use."""
