"""Test looking up the provenance and the settings of stored rows by fingerprint."""

from tests.support.synthetic import make_curve_row, make_provenance, write_parts


def test_fingerprint_resolves_to_the_last_provenance_that_lists_it(tmp_path):
    parts = [
        ([make_curve_row(key, fingerprint)], make_provenance(fingerprint, note=key))
        for key, fingerprint in (("a", "f"), ("b", "f"), ("c", "g"))
    ]
    run = write_parts(tmp_path, *parts)
    notes = [settings["note"] for settings in run.list_settings()]
    assert sorted(notes) == ["a", "b", "c"]
    notes.remove("c")
    assert [x.command_settings["note"] for x in run.read_stored_settings(["f", "x"])] == notes
    assert set(run.index_stored_settings()) == {"f", "g"}
    assert run.read_settings("f")["note"] == notes[-1]
    assert run.read_settings("g")["note"] == "c"
