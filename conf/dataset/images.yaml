# Images read in place, without packing: a directory, a glob, a list, or tables from the Hugging Face hub.
_target_: pipeline.data.unpacked.Images
path: ???
name: ${stem:${.path}}
