"""Write the HTML report of a run. Studies decide what it shows, and this package decides how.

`document` holds a result for all outputs, `content` defines what else a study hands to the page,
and `page` writes it. The tables and the figures are also used outside the page.
"""

from .content import GalleryEntry, GroupName, ImageView, MeanCurve, Section

__all__ = ["GalleryEntry", "GroupName", "ImageView", "MeanCurve", "Section"]
