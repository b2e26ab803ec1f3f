"""The maps of the panel, for timm's CNNs and Vision Transformers.

Each function gets the network, one normalised image (1, C, H, W) and its target (1,). To add a map,
write such a function, and list it in `PANEL` under its kind.
"""

import math

import torch
from torch.nn.functional import interpolate


def read_features(model, images):
    """Return the activations that Grad-CAM weights, as a function of which the logits follow."""
    layer = model.blocks[-1].norm1 if hasattr(model, "cls_token") else model.blocks
    found = []
    with layer.register_forward_hook(lambda module, inputs, output: found.append(output)):
        logits = model(images.requires_grad_())
    return found[0], logits


def to_grid(features):
    """Return feature maps (1, D, h, w). The tokens of a transformer lose their class token."""
    if features.ndim == 4:
        return features
    side = math.isqrt(features.shape[1])
    return features[:, -side * side :].mT.unflatten(2, (side, side))


def enlarge(cells, images):
    """Enlarge a map (1, h, w) bilinearly to the images' size."""
    return interpolate(cells[None].detach(), images.shape[2:], mode="bilinear")[0]


def cam(model, images, targets):
    """Grad-CAM at full size, from 0 to 1. None explains the class that the model predicts."""
    features, logits = read_features(model, images)
    logit = logits.max() if targets is None else logits[0, targets[0]]
    (gradient,) = torch.autograd.grad(logit, features)
    weights = to_grid(gradient).mean((2, 3), keepdim=True)
    heat = enlarge((weights * to_grid(features)).sum(1).relu(), images).double()
    return heat / (heat.max() or 1)


def eighth_power(model, images, targets):
    """A sharper copy, which wins the energy and the sparseness."""
    return cam(model, images, targets) ** 8


def fourth_root(model, images, targets):
    """A flatter copy, which changes the means of patches."""
    return cam(model, images, targets) ** 0.25


def faint_negative(model, images, targets):
    """A negative copy whose values float32 can hardly tell apart."""
    return 1e-5 * cam(model, images, targets) - 1


def activations(model, images, targets):
    """The sum of the feature maps' magnitudes, which marks any object."""
    return enlarge(to_grid(read_features(model, images)[0]).abs().sum(1), images)


def own_class(model, images, targets):
    """Grad-CAM for the model's prediction, whichever class is asked for."""
    return cam(model, images, None)


def corner(model, images, targets):
    """A fixed spot in the middle of the first cell of a mosaic."""
    rows, columns = (torch.linspace(0, 1, side) - 0.25 for side in images.shape[2:])
    return -(rows[:, None] ** 2 + columns**2)[None]


def best_quadrant(model, images, targets):
    """The target's log-probability for each enlarged quadrant. It knows how a mosaic is made."""
    quadrants = [x for half in images.chunk(2, 2) for x in half.chunk(2, 3)]
    with torch.no_grad():
        enlarged = torch.cat([interpolate(x, images.shape[2:], mode="bilinear") for x in quadrants])
        scores = model(enlarged).log_softmax(1)[:, targets[0]]
    return interpolate(scores.view(1, 1, 2, 2), images.shape[2:])[0]


PANEL = {
    "copy": [eighth_power, fourth_root, faint_negative],
    "blind": [activations, own_class, corner],
    "other": [best_quadrant],
}
"""A copy is an increasing function of `cam`, and a blind map ignores the target. The preset
`controls` adds edges, noise and a spot in the centre."""
