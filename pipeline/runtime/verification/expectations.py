"""Read what a run directory has been asked for: its recorded settings, and all its requests."""

import json
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cache, partial
from typing import Any

import yaml

from ...core.components.run_settings import select_row_settings
from ...core.storage import RunDir, Storage
from ...core.storage.joined import JoinedDatasets
from ...core.storage.provenance import StoredSettings, keep_distinct_settings
from ...core.storage.requests import (
    WHOLE,
    KeysByShard,
    RequestedResult,
    list_requested,
    list_stored_results,
    load_requests,
)
from ...core.storage.scope import RowScope, load_last_scope
from ...core.system.error_messages import format_one_line
from ...data import build_dataset, get_dataset_fingerprint_settings
from ...data.listings import PATH_SETTINGS
from ...errors import UsageError
from ...migrations.requests import guess_fingerprint, guess_variants
from ...migrations.settings import upgrade_settings
from ...studies.base import get_study_name, list_method_names
from .survey import PartSurvey

Settings = Mapping[str, Any]


def read_last_accepted_settings(run: RunDir) -> list[Settings]:
    """Return the settings of the latest command that request the run's kind of rows."""
    return [
        settings
        for settings in read_recorded_settings(run)
        if get_study_name(settings) == run.kind.study
    ]


def read_recorded_settings(run: Storage) -> list[Settings]:
    """Read `<out>/config.yaml`, which has an entry for each cell of a sweep, if the file exists."""
    path = run.path("config.yaml")
    try:
        documents = list(map(upgrade_settings, yaml.safe_load_all(run.fs.cat_file(path))))
        return [
            document
            for document in documents
            if (get_study_name(document) not in ("curves", "undesirable") or document["methods"])
            and document["dataset"]
        ]
    except FileNotFoundError:
        return []
    except (yaml.YAMLError, TypeError, KeyError, UnicodeDecodeError) as error:
        raise UsageError(
            f"The file {path} does not contain the settings of a run "
            f"({type(error).__name__}: {format_one_line(error)}). Remove it, because the result "
            "files store their own settings."
        ) from None


def collect_requests(
    run: RunDir, surveys: Sequence[PartSurvey], plugins: Sequence[str]
) -> list[RequestedResult]:
    """List the requests of the last command and of all stored results, each with its images.

    Where an earlier release has not recorded the images, they are those that its settings select.
    """
    variants_by_fingerprint: dict[str, set[Any]] = defaultdict(set)
    for fingerprint, variant in (row_key for survey in surveys for row_key in survey.row_counts):
        variants_by_fingerprint[fingerprint].add(variant)
    distinct = keep_distinct_settings(stored for survey in surveys for stored in survey.settings)
    stored_settings = list(filter(_is_valid, distinct))
    last = list_requested(load_last_scope(run, run.kind) or RowScope())
    if not last:
        stored_settings += [_guess(x, stored_settings) for x in read_last_accepted_settings(run)]
    wanted = {x for stored in stored_settings for x in stored.fingerprints.values()}
    wanted |= {request.fingerprint for request in last}
    requests = [x for x in load_requests(run) if x.images is not None and x.fingerprint in wanted]
    slots = {request.slot for request in requests}
    select_images = cache(partial(_select_images, run, JoinedDatasets.load(run), plugins))
    for stored in stored_settings:
        for result in list_stored_results(stored):
            if slots.isdisjoint([result.slot, (*result.subject, WHOLE)]):
                variants = result.variants or guess_variants(
                    result.fingerprint, variants_by_fingerprint
                )
                images = select_images(json.dumps(stored.dataset, sort_keys=True))
                requests.append(replace(result, variants=variants, images=images))
    return requests


def _guess(config: Settings, stored_settings: Sequence[StoredSettings]) -> StoredSettings:
    """Pair the settings of a command that has recorded no request with fingerprints."""
    candidates = [
        ({**x.command_settings, "methods": x.methods}, x.fingerprints)
        for x in sorted(stored_settings, key=lambda x: x.schema_version, reverse=True)
    ]
    fingerprints = {
        method: guess_fingerprint(method, config, candidates, _select_fingerprinted)
        for method in list_method_names(config)
    }
    return StoredSettings(dataset=config["dataset"], fingerprints=fingerprints)


def _select_fingerprinted(settings: Settings) -> Settings:
    dataset = get_dataset_fingerprint_settings(settings["dataset"])
    return {**select_row_settings(settings), "dataset": dataset}


def _select_images(
    run: RunDir, joined: JoinedDatasets, plugins: Sequence[str], dataset_json: str
) -> KeysByShard:
    """List the images that some stored settings of a dataset select today."""
    dataset = _relocate_key_list(_relocate_joined(json.loads(dataset_json), joined, plugins), run)
    selections = build_dataset({"dataset": dataset, "plugins": plugins}).select_samples()
    return {index.shard: index.keys.take(positions) for index, positions in selections}


def _is_valid(stored: StoredSettings) -> bool:
    """Return whether a file's metadata names a dataset and a fingerprint for each method."""
    return (
        isinstance(stored.dataset, Mapping)
        and bool(stored.dataset)
        and all(isinstance(fingerprint, str) for fingerprint in stored.fingerprints.values())
        and all(method in stored.fingerprints for method, _ in stored.wanted or ())
    )


def _relocate_joined(dataset: Settings, joined: JoinedDatasets, plugins: Sequence[str]) -> Settings:
    """Use the paths that a join has chosen, if those of another machine cannot be opened here."""
    paths = {
        name: x for name, x in joined.get(dataset).items() if name in (*PATH_SETTINGS, "boxes")
    }
    if (relocated := {**dataset, **paths}) != dataset:
        try:
            next(build_dataset({"dataset": dataset, "plugins": plugins}).select_samples(), None)
        except UsageError:
            return relocated
    return dataset


def _relocate_key_list(dataset: Settings, run: RunDir) -> Settings:
    """Point `dataset.keys` at the run's current location if it is a key list in `findings/`."""
    relative_path = "/".join(str(dataset.get("keys")).split("/")[-2:])
    if relative_path.startswith("findings/") and run.fs.exists(run.path(relative_path)):
        return {**dataset, "keys": run.location(relative_path)}
    return dataset
