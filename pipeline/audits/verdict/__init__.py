"""The verdict of an audit: how good the model is, where it fails, why, and what to do next.

Apart from `steps`, everything here is computed from stored rows.

`steps` has the order of an audit. `results` collects the `measurements`, and `decision` runs the
`checks` on them and lets `gate` judge the requirements. `terminal`, `presentation` and `records`
show the outcome. A check reads the measurements of the module with the same name, if there is one.

Terms:
    split: A way to pick some images without looking at the model's mistakes, such as `camera = B`.
    error slice: A split, or its part in one class, whose error rate is clearly above that of the
        other images of the same classes.
"""
