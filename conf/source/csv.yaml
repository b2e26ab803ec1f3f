# A list with the column path, and optionally label, class_name, split, identity, left, top, right, bottom and attributes.
_target_: pipeline.data.packers.csv_file.CsvFile
root: ${images}
