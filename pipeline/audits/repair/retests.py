"""Repeat the stored tests of findings on a checkpoint, and keep the outcomes for later checks.

A baseline's weights may have been overwritten since, so its outcomes are always read, never
computed. A checkpoint inherits the findings of its baseline. If it becomes the next baseline, a
shortcut that it no longer has is therefore still tested.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Any, Self

import pyarrow as pa

from ...analysis.statistics.units import iter_image_names
from ...core.components import check_targets
from ...core.storage import RunDir, Storage, open_rows
from ...core.storage.row_kind import WEIGHTS_DIGITS
from ...core.system.credentials import redact_secrets
from ...data.moving import MovedFiles
from ...errors import UsageError
from ..evidence.rows import AUDIT, ROW_NAME
from ..findings.base.step_runner import Session
from ..findings.image_rows import attach_scores, draw_sample
from ..findings.manifest import is_trusted, read_manifest
from ..findings.options import FindingsOptions
from ..findings.results import AnyFinding, StoredFindings
from ..findings.rows import EVIDENCE
from ..findings.search.step_settings import build_step_settings
from ..findings.shortcut import Outcomes
from .rows import REPAIR
from .source import FindingsSource, compute_step

RETESTS_DIRECTORY = "shortcuts"
"""The run directory of the retests, inside the directory of the re-evaluations."""
CHECKPOINTS_FILE = "checkpoints.json"


@dataclass(frozen=True, kw_only=True)
class Checkpoint:
    """The outcomes of all inherited findings for one set of weights.

    The field names are the keys of the entries of `CHECKPOINTS_FILE`.

    Attributes:
        model: The model's name in rows.
        weights: The start of the hash of its weights.
        settings: The settings below `model`.
        sources: The run directories of the findings.
        outcomes: The outcomes of each finding, by the result of `get_finding_key`.
        baseline: The `weights` of the baseline that the checkpoint was tested against, if any.
        predictions: The fingerprint of the rows with its predictions, if they were computed.
    """

    model: str
    weights: str
    settings: Mapping[str, Any]
    sources: Sequence[str]
    outcomes: Mapping[str, Outcomes]
    baseline: str = ""
    predictions: str = ""


@dataclass(frozen=True)
class Reference:
    """A checkpoint whose findings new checkpoints are tested on.

    Attributes:
        run: Its run directory.
        checkpoint: Its outcomes.
        sources: The searches that it has inherited, and its own search. An audit that ran without
            a search counts as a search without findings.
    """

    run: str
    checkpoint: Checkpoint
    sources: Sequence[FindingsSource] = field(repr=False)

    @classmethod
    def load(cls, run: str, weights: str | None, plugins: Sequence[str]) -> Self | None:
        """Read the findings of a checkpoint and the outcomes of their tests from a directory.

        `run` holds an audit, a search for shortcuts, or regression checks. `weights` is the start
        of their hash, or None for the latest checkpoint. The result is None if these weights were
        not examined there. UsageError is raised if an inherited search is gone, or names a class
        that `plugins` does not allow.
        """
        retested = [entry for entry in read_checkpoints(run) if weights in (None, entry.weights)]
        checkpoint = retested[-1] if retested else None
        if _has_search(run):
            own = _describe_search(FindingsSource.open(run, plugins))
            if checkpoint is None and weights in (None, own.weights):
                checkpoint = own
            elif checkpoint is not None and checkpoint.weights == own.weights:
                checkpoint = replace(
                    checkpoint,
                    sources=list(dict.fromkeys([*checkpoint.sources, *own.sources])),
                    outcomes={**checkpoint.outcomes, **own.outcomes},
                )
        if checkpoint is None:
            audit = _open_audit(run, weights, plugins)
            return cls(run, _describe_search(audit), [audit]) if audit else None
        check_targets({"model": checkpoint.settings}, plugins)
        sources = []
        for location in checkpoint.sources:
            if _has_search(location):
                sources.append(FindingsSource.open(location, plugins))
            elif not checkpoint.outcomes and (audit := _open_audit(location, None, plugins)):
                sources.append(audit)
            else:
                raise UsageError(
                    f"baseline={run}: Its findings are stored in {location}, which no longer has "
                    "them. Restore that directory, or set tolerance.shortcuts=null."
                )
        return cls(run, checkpoint, sources)

    def list_findings(self) -> list[tuple[FindingsSource, AnyFinding]]:
        """Return each finding with its search. Of two findings with one ID, the older is kept."""
        found: dict[str, tuple[FindingsSource, AnyFinding]] = {}
        for source in self.sources:
            for finding in source.stored.findings:
                found.setdefault(finding.id, (source, finding))
        return list(found.values())

    def read_predictions(self) -> pa.Table:
        """Return the `shard`, `key`, `content` and `prediction` of the checkpoint's images."""
        if self.checkpoint.predictions:
            return read_predictions(self.run, self.checkpoint)
        return self.sources[-1].stored.evidence


def retest_checkpoint(
    reference: Reference,
    session: Session,
    command: Mapping[str, Any],
    model_settings: Mapping[str, Any],
    *,
    moved: MovedFiles,
    with_predictions: bool,
) -> Checkpoint | None:
    """Repeat all tests of a reference's findings with other weights, on the same edited images.

    `session` runs the study `repair`. `command` has the `EXECUTION_SETTINGS`, and `moved` the new
    locations of the inputs. `with_predictions` classifies the baseline's unedited images too. The
    result is also added to `CHECKPOINTS_FILE`, and is None if there is nothing to do. RunError is
    raised if the work is stopped, or if the images of a finding can no longer be read.
    """
    directory = open_retests(command["out"])

    def build_settings(source: FindingsSource) -> dict[str, Any]:
        """Return the settings of a step about one search, for the new checkpoint."""
        settings = source.build_settings(directory.out, command)
        return settings | {
            "model": model_settings,
            "dataset": moved.update_dataset(settings["dataset"]),
            "moved_shards": moved.images,
            "moved_files": dict(moved.dataset),
            "retry": "failed",  # The baseline has read these images, so a failure may be transient.
        }

    outcomes: dict[str, Outcomes] = {}
    rows = None
    for source, finding in reference.list_findings():
        print(f"Repeating the tests of {finding.id} ...", flush=True)
        key = get_finding_key(finding)
        shard, image_key, *_ = finding.group["tried"][0]
        step_input = {"finding": finding.id, "key": key}
        settings = build_settings(source) | {"max_failed": 0.0}
        rows = compute_step(session, settings, "retest", [(shard, image_key)], step_input)
        outcomes[key] = json.loads(rows["outcomes"][0].as_py())
    if with_predictions:
        print("Classifying the baseline's images ...", flush=True)
        images = iter_image_names(reference.read_predictions())
        settings = build_settings(reference.sources[-1])
        columns = ["model", "weights", "fingerprint"]
        rows = compute_step(session, settings, "predictions", images, {}, columns)
    if rows is None:
        return None
    checkpoint = Checkpoint(
        model=model_settings.get("label") or rows["model"][0].as_py(),
        weights=rows["weights"][0].as_py(),
        settings=redact_secrets(dict(model_settings)),
        sources=reference.checkpoint.sources,
        outcomes=outcomes,
        baseline=reference.checkpoint.weights,
        predictions=rows["fingerprint"][0].as_py() if with_predictions else "",
    )
    earlier = [
        entry for entry in read_checkpoints(command["out"]) if entry.weights != checkpoint.weights
    ]
    content = json.dumps(list(map(asdict, [*earlier, checkpoint])))
    directory.write(directory.path(CHECKPOINTS_FILE), content.encode())
    return checkpoint


def read_checkpoints(run: str) -> list[Checkpoint]:
    """Read the outcomes of all checkpoints that were retested in a directory, the latest last."""
    entries = Storage(run).read_optional_json(f"{RETESTS_DIRECTORY}/{CHECKPOINTS_FILE}", list)
    return [Checkpoint(**entry) for entry in entries]


def read_predictions(run: str, checkpoint: Checkpoint) -> pa.Table:
    """Read the predictions of a retested checkpoint, with scores as far as `attach_scores` goes."""
    directory, fingerprint = open_retests(run), checkpoint.predictions
    columns = ["dataset", "shard", "key", "content", "fingerprint", "label", "prediction", "truth"]
    rows = directory.read(columns, fingerprint=fingerprint, status="ok")
    return attach_scores(directory, fingerprint, rows, draw_sample(rows)[0])


def open_retests(run: str) -> RunDir:
    """Open the rows of the retests in a directory of re-evaluations."""
    return RunDir(Storage(run).location(RETESTS_DIRECTORY), REPAIR)


def get_finding_key(finding: AnyFinding) -> str:
    """Return the key of a finding's outcomes. It changes if a new search tests it differently."""
    return f"{finding.id} {finding.row['fingerprint']}"


def _has_search(run: str) -> bool:
    """Return whether a directory has a finished search whose findings can be trusted."""
    return is_trusted(read_manifest(Storage(run)))


def _open_audit(out: str, weights: str | None, plugins: Sequence[str]) -> FindingsSource | None:
    """Present the latest audit of some weights as a search without findings, if there is one."""
    run = open_rows(out, AUDIT)
    audits = [
        provenance
        for provenance in run.read_all_metadata()
        if provenance["weights_hash"].startswith(weights or "")
    ]
    if not audits:
        return None
    provenance = audits[-1]
    config = provenance["config"]
    if config.get("findings", {}).get("enabled") and RunDir(out, EVIDENCE).list_parts():
        return None  # Its search is unfinished or was replaced, so its findings would be missed.
    rows = run.read(fingerprint=provenance["fingerprints"][ROW_NAME], status="ok")
    if not len(rows):
        return None
    settings = build_step_settings(config, FindingsOptions()) | {"plugins": list(plugins)}
    check_targets(settings, plugins)
    stored = StoredFindings.from_predictions(run, rows, plugins)
    return FindingsSource(run, stored, settings, provenance["weights_hash"])


def _describe_search(source: FindingsSource) -> Checkpoint:
    """Return the checkpoint that a search has examined."""
    findings = source.stored.findings
    return Checkpoint(
        model=source.stored.evidence["model"][0].as_py(),
        weights=source.weights_hash[:WEIGHTS_DIGITS],
        settings=source.settings["model"],
        sources=[source.run.location().rstrip("/")],
        outcomes={get_finding_key(finding): finding.outcomes for finding in findings},
    )
