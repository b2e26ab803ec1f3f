# A table of predictions, which audit and reevaluate judge without the network. Example: model=predictions.csv
_target_: pixel_quorum.audits.predictions.table_model.PredictionTable
name: ???
