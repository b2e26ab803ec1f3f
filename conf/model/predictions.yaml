# A table of predictions, which audit and reevaluate judge without the network. Example: model=predictions.csv
_target_: pipeline.models.prediction_table.PredictionTable
name: ???
