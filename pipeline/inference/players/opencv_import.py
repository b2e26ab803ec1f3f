"""Import OpenCV for the superpixel players."""

from typing import Any

from ...errors import UsageError


def import_opencv() -> Any:
    """Import OpenCV, or raise UsageError if it or its superpixel algorithms are missing.

    All OpenCV packages install into the same directory. If plain opencv-python was installed last,
    `cv2` can be imported, but `cv2.ximgproc` is empty.
    """
    try:
        import cv2

        if not hasattr(getattr(cv2, "ximgproc", None), "createSuperpixelSLIC"):
            raise ImportError("The installed cv2 has no superpixel algorithms")
    except ImportError as error:
        raise UsageError(
            f"players: Superpixels need OpenCV's extra modules ({error}). If another build of "
            "OpenCV hides them, run `pip install --force-reinstall --no-deps "
            "opencv-contrib-python-headless`."
        ) from None
    return cv2
