"""Make one call of the Python API, as a user's script does: `<job> <photos> <out> <settings>`."""

import sys

import pixel_quorum

MODEL = "mobilenetv3_small_100"


def ours(model, images, targets):
    """Return the heatmaps of the README's function."""
    model(images.requires_grad_()).gather(1, targets[:, None]).sum().backward()
    return images.grad.abs().amax(1)


if __name__ == "__main__":
    job, photos, out, *settings = sys.argv[1:]
    if job == "explain":
        print(pixel_quorum.explain(MODEL, photos))
    else:
        methods = [ours, "gradcam", "random_0"]
        pixel_quorum.compare_methods(MODEL, photos, methods=methods, settings=settings, out=out)
