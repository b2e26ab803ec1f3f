"""Find undesirable pixels across a dataset: the pixels whose blurring raises a class's probability.

Terms:
    variant: A configured `pixel_quorum.attribution.methods.undesirable.Undesirable`: the base
    method,
        F-TC or F-NTC.
    mask: A grid M of cells, in which 1 keeps the pixels and 0 blurs them. M' is the mask upsampled
        to the image, so 1 - M' is the blur of each pixel.
    area: The mean blur of a mask over all pixels.
    trial: One optimisation of a variant, with its own noise and starting mask.
    control: Another way to blur the image, with which the optimised mask is compared.
    residual: 1 minus the probability of the target. It is computed from the logits in float64, so
        it does not round to zero for confident predictions.
    phi: The percentage of the residual that a mask removes (eq. 8 of the paper):
        100 * (residual before - residual after) / residual before.

`work` computes the rows of one image, after `checks` has tested it and `costs` has estimated it.
`statistics`, `section` and `study` summarise a run.

In shape suffixes, c counts the cells of a mask, and n the images of a run.
"""
