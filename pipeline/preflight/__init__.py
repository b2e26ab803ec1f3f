"""Check the settings of a run before it starts.

`assumptions` lists the tests of what the main job assumes, which `run` and `check` share.
`label_check` starts every command: it asks for what is `unstated`, and tests the labels.
`mixed_precision` compares that setting with fp32, on the device of each worker.
`check_model_and_data` looks for further mistakes on a few images (`pixel-quorum check`).
"""
