"""Write the HTML report of a run. Studies decide what it shows, and this package decides how.

- `content` defines the sections, curves and gallery entries that a study hands over.
- `page` writes the self-contained page, with the scripts that `bundle` collects from `app/`
  and the terms that `glossary` selects.
- `gallery` and `image_reader` load the images of a run, and `encoding` packs them into text.
- `tables`, `figures` and `paper` format tables and plots, also for use outside the page.
"""

from .content import GalleryEntry, GroupName, ImageView, MeanCurve, Section

__all__ = ["GalleryEntry", "GroupName", "ImageView", "MeanCurve", "Section"]
