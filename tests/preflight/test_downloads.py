"""The images of the label check are downloaded from a remote tar only once."""

from unittest.mock import Mock

from pixel_quorum.data import members
from pixel_quorum.data.shards import Shards
from pixel_quorum.preflight.classified_sample import ClassifiedSample
from tests.support.files import write_tar
from tests.support.tagged_store import TaggedStore


def test_checked_images_are_downloaded_again_only_if_their_tar_changes(
    small_model, photographs, tmp_path, monkeypatch
):
    url, image = f"tagged://{tmp_path.name}/a.tar", min(photographs.values(), key=len)
    download = Mock(wraps=members._read_url_range)
    monkeypatch.setattr(members, "_read_url_range", download)

    def upload(label: bytes) -> None:
        tar = write_tar(tmp_path / "a.tar", {"0.jpg": image, "0.cls": label})
        TaggedStore().pipe_file(url, tar.read_bytes())

    def read_sample() -> tuple:
        data = Shards(name="remote", shards=url)
        (sample,) = map(data.read, data.index())
        return sample.encoded, sample.label

    upload(b"1")
    assert ClassifiedSample(small_model, Shards(name="remote", shards=url), 600).grow(1, [])
    download.reset_mock()
    assert read_sample() == (image, 1) and not download.called
    upload(b"2")
    assert read_sample() == read_sample() == (image, 2) and download.call_count == 2
