"""DICOM files are rendered as in a viewer, and their headers give columns but no personal data."""

import io
import json
import shutil
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pydicom
import pytest
from PIL import Image
from pydicom import uid

from pixel_quorum.data.decoding import dicom
from pixel_quorum.data.decoding.dicom_columns import read_dicom_columns
from pixel_quorum.data.decoding.images import read_image
from pixel_quorum.data.identities import read_identities
from pixel_quorum.data.packers.image_folder import ImageFolder
from pixel_quorum.data.summary import summarize_dataset
from pixel_quorum.data.unpacked import Images
from pixel_quorum.errors import UsageError
from tests.support import pets
from tests.support.commands import STATEMENTS, run_job_inline

SAMPLES = Path(pydicom.__file__).parent / "data/test_files"
RAMP = np.array([[900, 1000, 1020, 1100, 1500]], np.uint16)
RESCALING = {"RescaleSlope": 2, "RescaleIntercept": -2000}
WINDOW = {"WindowCenter": [100.5, 0], "WindowWidth": [201, 9]}


def build_item(**elements) -> pydicom.Dataset:
    item = pydicom.Dataset()
    item.update(elements)
    return item


def encode(pixels=RAMP, syntax=uid.ExplicitVRLittleEndian, **elements) -> bytes:
    dataset, file = build_item(SOPClassUID=uid.SecondaryCaptureImageStorage), io.BytesIO()
    dataset.set_pixel_data(
        pixels, "RGB" if pixels.ndim == 3 else "MONOCHROME2", 8 * pixels.itemsize
    )
    dataset.update(elements)
    dataset.file_meta.TransferSyntaxUID = syntax
    dataset.save_as(file, enforce_file_format=True)
    return file.getvalue()


def save(path: Path, content: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)


TABLE = build_item(LUTDescriptor=[2, 1000, 12], LUTData=np.array([819, 4095], "<u2").tobytes())
BYTES = np.arange(4096) // 16
TABLES_OF_A_RAMP = [
    build_item(LUTDescriptor=[4096, 0, 8], LUTData=BYTES.astype("<u2").tobytes()),
    build_item(LUTDescriptor=[4096, 0, 8], LUTData=BYTES.astype("u1").tobytes()),
    build_item(LUTDescriptor=[4096, 0, 16], LUTData=(BYTES * 4095 // 255).astype("<u2").tobytes()),
]
PADDED = np.array([[-2000, -1990, 100, 120, 200]], np.int16)
FRAME = build_item(
    PixelValueTransformationSequence=[build_item(**RESCALING)],
    FrameVOILUTSequence=[build_item(**WINDOW)],
)


@pytest.mark.parametrize(
    ("elements", "levels"),
    [
        ({}, [0, 42.5, 51, 85, 255]),
        (dict.fromkeys(RESCALING | WINDOW), [0, 42.5, 51, 85, 255]),
        (RESCALING | WINDOW, [0, 0, 51, 255, 255]),
        (RESCALING | WINDOW | {"PhotometricInterpretation": "MONOCHROME1"}, [255, 255, 204, 0, 0]),
        (RESCALING | WINDOW | {"VOILUTFunction": "SIGMOID"}, [1, 30, 59, 224, 255]),
        ({"SharedFunctionalGroupsSequence": [FRAME]}, [0, 0, 51, 255, 255]),
        ({"VOILUTSequence": [TABLE]}, [51, 51, 255, 255, 255]),
        *(({"VOILUTSequence": [table]}, [56, 62, 63, 68, 93]) for table in TABLES_OF_A_RAMP),
        ({"PixelPaddingValue": 900}, [0, 0, 10, 51, 255]),
        (
            {"pixels": PADDED, "PixelPaddingValue": -2000, "PixelPaddingRangeLimit": -1900},
            [0, 0, 0, 51, 255],
        ),
        ({"pixels": np.array([[70, 90]], np.uint8)}, [70, 90]),
    ],
)
def test_grey_values_are_rescaled_windowed_and_inverted(elements, levels):
    assert np.asarray(read_image(encode(**elements)))[0, :, 0] == pytest.approx(levels, abs=0.5)


def test_the_window_of_the_settings_applies_to_rescaled_values():
    pixels_HWC = read_image(encode(**RESCALING, **WINDOW), channels=1, window=[0, 400])
    assert pixels_HWC.ravel() == pytest.approx([0, 0.5, 0.6, 1, 1])


@pytest.mark.filterwarnings("ignore:End of file")
@pytest.mark.parametrize(
    "form", ["RLE", "bigendian", "implicit", "jp2klossless", "jpeg_ls_lossless"]
)
def test_every_encoding_gives_the_same_image_unless_it_is_cut(form):
    encoded = (SAMPLES / f"MR_small_{form}.dcm").read_bytes()
    assert read_image(encoded) == read_image((SAMPLES / "MR_small.dcm").read_bytes())
    with pytest.raises(ValueError, match=r"cut off|less than expected"):
        read_image(encoded[:-1000])


def test_huge_images_are_refused_before_decoding(monkeypatch):
    with pytest.raises(ValueError, match="65535 x 65535 exceeds"):
        read_image(encode(Rows=65535, Columns=65535))
    monkeypatch.setattr(dicom, "MAX_INFLATED_BYTES", 9999)
    with pytest.raises(ValueError, match="when unpacked"):
        read_image(encode(np.zeros((100, 100), np.uint8), uid.DeflatedExplicitVRLittleEndian))


@pytest.mark.parametrize("name", ["head.dcm", "head.nii.gz"])
def test_a_folder_of_volumes_is_refused(name, tmp_path):
    save(tmp_path / name, encode(NumberOfFrames=40))
    with pytest.raises(UsageError, match="is a volume"):
        summarize_dataset(Images(name="scans", path=str(tmp_path)))


def test_files_without_a_suffix_are_found_in_folders_and_lists(tmp_path):
    for name in ("a/1.2.7", "a/1.2.8", "b/IM1", "b/x.DCM", "DICOMDIR"):
        save(tmp_path / name, encode(**WINDOW))
    save(tmp_path / "b/LICENSE", b"text")
    save(tmp_path / "ids.csv", b"image_id,label\n1.2.7,a\n1.2.8,a\nb/IM1,b\nx,b\n")
    expected = {"a/1_2_7": 0, "a/1_2_8": 0, "b/IM1": 1, "b/x": 1}
    for path in (tmp_path, tmp_path / "ids.csv"):
        data = Images(name="scans", path=str(path))
        assert {ref.key: data.read(ref).label for ref in data.index()} == expected
        assert "window (level 100.5, width 201) for 4 of 4" in summarize_dataset(data)
    assert {item.key: item.label for item in ImageFolder(root=str(tmp_path)).entries()} == expected


@pytest.mark.parametrize(("folder", "extension"), [("converted", "png"), ("masks", "dcm")])
def test_a_converted_copy_replaces_its_original_but_a_mask_does_not(folder, extension, tmp_path):
    save(tmp_path / "images/1.dcm", encode())
    (tmp_path / folder).mkdir()
    Image.new("L", (4, 4)).save(tmp_path / folder / "1.png")
    (ref,) = Images(name="scans", path=str(tmp_path)).index()
    assert extension in ref.members


def test_only_equal_patients_share_a_pseudonym():
    first, same, other, *unknown = (
        read_dicom_columns(encode(PatientID=patient)).get("patient_id")
        for patient in ("A17", " A17", "A18", "", "ANONYMOUS", "REDACTED")
    )
    assert first == same != other and unknown == [None] * 3


def test_the_patient_is_the_identity_even_after_a_long_header(tmp_path):
    save(tmp_path / "a.dcm", encode(np.zeros((300, 300), np.uint8), PatientID="7"))
    save(tmp_path / "b.dcm", encode(PatientID="7", LongCodeValue="x" * 100_000))
    save(tmp_path / "c.dcm", encode(PatientID="8"))
    first, same, other = read_identities(Images(name="a", path=str(tmp_path))).values.values()
    assert first == same != other


@pytest.mark.slow
def test_an_audit_finds_the_failing_scanner_and_stores_no_personal_data(
    tmp_path, monkeypatch, capsys
):
    monkeypatch.chdir(tmp_path)
    rng, names = np.random.default_rng(0), ("cat", "dog")
    for number in range(121):
        is_wrong = number < 30
        content = encode(
            np.asarray(pets.draw_pet(names[number % 2 ^ is_wrong], rng)[0]),
            Manufacturer="Old" if is_wrong else "New",
            PatientID=f"RECORD-{number}",
            PatientName="Quill^Ada",
            PatientBirthDate="19510317",
        )
        save(
            Path("scans", names[number % 2], f"IM{number}"),
            content[: -99 if number == 120 else None],
        )
    quick = ("evidence.enabled=false", "findings.concepts=0", "findings.groups=1")
    assert (
        run_job_inline("audit", "dataset=scans/", *pets.SETTINGS, *STATEMENTS, *quick, "out=run")
        == 0
    )
    verdict = json.loads(Path("run/report/verdict.json").read_text())
    assert (verdict["accuracy_count"], verdict["accuracy_n"]) == (90, 120)
    assert verdict["failure_groups"][0]["attribute"] == "manufacturer"
    texts = list(capsys.readouterr())
    for file in filter(Path.is_file, Path("run").rglob("*")):
        is_table = file.suffix == ".parquet"
        texts.append(
            str(pq.ParquetFile(file).read().to_pylist() if is_table else file.read_bytes())
        )
    output = "".join(texts)
    assert "patient-" in output and "less than expected" in output
    assert not any(secret in output for secret in ("RECORD-", "Quill^", "19510317"))


def test_each_user_has_a_lasting_salt_that_other_hosts_can_be_given(monkeypatch, tmp_path):
    content = encode(np.zeros((4, 4), np.uint8), PatientID="RECORD-1")

    def read_pseudonym(cache):
        monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / cache))
        return read_dicom_columns(content)["patient_id"]

    first = read_pseudonym("a")
    shutil.copytree(tmp_path / "a", tmp_path / "copy")
    assert read_pseudonym("copy") == first != read_pseudonym("b")
    assert (tmp_path / "a/salt").stat().st_mode & 0o077 == 0
    monkeypatch.setenv("PIXEL_QUORUM_SALT", (tmp_path / "a/salt/salt").read_text())
    assert read_pseudonym("b") == first
