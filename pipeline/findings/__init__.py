"""What a model's decisions rest on, over a whole data set, and whether it is so.

The *evidence* of an image are the players that its order has shown when the model gives its answer
(`image`). Images of one prediction whose evidence is alike are a group (`groups`). What they have
in common beside their objects, a *cue* (`cues`), is put on photographs of other classes (`trials`).
One that brings the prediction along is a *finding* (`verdicts`), and is looked for in all images of
that prediction. `steps` has workers do these in turn.
"""
