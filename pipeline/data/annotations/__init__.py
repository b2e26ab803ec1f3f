"""Read bounding boxes in the usual annotation formats, and attach them to a dataset's samples.

Each format has a reader that returns a `BoxSet`. `sources` chooses the format and finds
annotations beside the images, and `attachment` adds the boxes to the samples' JSON members. No
image is decoded here: `players.bounding_boxes` fits the boxes to an image once it has been read.

The files are parsed by `json`, `xml.etree` and PyYAML. A library that converts between annotation
formats would replace only that step. Most of the work is to settle conventions from the data, to
ask where the data leaves them open, and to match annotations with samples that are not files.
"""
