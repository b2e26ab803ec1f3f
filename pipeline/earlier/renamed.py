"""Modules, classes and functions by other names: `pixel_quorum`, and those of earlier releases.

Our folders `pipeline` and `jobs` are called as those of many projects are, `pixel_quorum` is ours
alone. What is imported first is the package, and the other name stands for it:

- `pipeline` first: it is an ordinary package, `pixel_quorum.models` is `pipeline.models`.
- `pixel_quorum` first: our modules are `pixel_quorum.models`, `pixel_quorum.jobs.pack`, and their
  own `from pipeline import ...` means these. For all others `pipeline` is what Python finds, which
  may be somebody else's; where it is ours, it is the same modules.

`MODULES` and `NAMES` say what was renamed since: an old module is today's module itself, as are all
below an old folder, and an old name is an attribute of the module that had it.
"""

import builtins
import sys
from collections.abc import Mapping, Sequence
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from pathlib import Path
from types import ModuleType
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
PACKAGE = __name__.partition(".")[0]
"""What was imported first."""
APART = PACKAGE != "pipeline"
"""Whether `pipeline` and `jobs` may be somebody else's in this process."""
CALLED: Mapping[str, str] = (
    {"pipeline": PACKAGE, "jobs": f"{PACKAGE}.jobs"}
    if APART
    else {"pixel_quorum.jobs": "jobs", "pixel_quorum": "pipeline"}
)
"""The other names, and what they stand for."""
MODULES: Mapping[str, str] = {
    "aliases": "earlier.aliases",
    "api.game": "api.playing",
    "api.kept": "api.playing",
    "api.outputs": "models.outputs",
    "build": "work",
    "choices": "components.limits",
    "classes": "work",
    "cluster_settings": "run.settings",
    "compare": "questions.compare",
    "components.choices": "components.limits",
    "components.identity": "components",
    "config.filled": "config.files",
    "config.kinds": "config.typed",
    "config.limits": "config.schema",
    "config.stated": "config.typed",
    "config.trace": "config",
    "config.words": "config",
    "counters": "host",
    "data.bands": "data.foreign",
    "data.cache": "data.index",
    "data.catalogue": "data.urls",
    "data.formats": "data",
    "data.keys": "data.selection",
    "data.labels": "data.text",
    "data.levels": "data.images",
    "data.numbers": "data.text",
    "data.packers.classes": "data.text",
    "data.packers.columns": "data.packers.table",
    "data.packers.files": "data.packers.folder",
    "data.packers.records": "data.packers.table",
    "data.packers.samples": "data.packers",
    "data.packing.manifest": "data.packing",
    "data.packing.plan": "data.packing",
    "data.packing.shard": "data.packing",
    "data.phrases": "data.text",
    "data.placed": "data.index",
    "data.ranges": "data.members",
    "data.scan": "data.tars",
    "data.settings": "data",
    "data.tables": "data.members",
    "data.text_files": "data.urls",
    "deferred": "host",
    "disk": "host",
    "earlier.defaults": "earlier.aliases",
    "engine.pool": "engine.device",
    "engine.program": "engine",
    "engine.relay": "engine",
    "experiments.descent": "experiments.setsum.train",
    "experiments.digits.finder": "experiments.digits.networks",
    "experiments.digits.packed": "experiments.digits.pictures",
    "experiments.digits.segmenter": "experiments.digits.networks",
    "experiments.evidential": "experiments.features",
    "experiments.prototypes": "experiments.features",
    "export": "questions.export",
    "failures": "host.failures",
    "game.arena": "game.session",
    "game.memory": "game.cache",
    "game.rough": "game.reduced_precision",
    "game.sets": "game.session",
    "host.counters": "host",
    "host.deferred": "host",
    "host.disk": "host",
    "host.redaction": "host.failures",
    "identity": "components",
    "judges.again": "judges",
    "judges.areas": "judges.curves",
    "limits": "components.limits",
    "lock": "run.lock",
    "maps": "players",
    "masking.pixels": "masking",
    "methods.gradients": "methods",
    "methods.heatmaps": "methods",
    "methods.interaction": "methods",
    "methods.moxi": "earlier.functions",
    "methods.undesirable_greedy": "earlier.functions",
    "methods.undesirable_loss": "methods.undesirable",
    "models.bias_gradients": "models.relevance",
    "models.checkpoints": "models.weights",
    "models.download_lock": "models.weights",
    "models.folding": "models.loading",
    "models.fusion": "models.loading",
    "models.head": "models.layers",
    "models.layouts": "models.layers",
    "models.logits": "models.asked",
    "models.once": "models.weights",
    "models.prompts": "models.prototypes",
    "models.prototype_cache": "models.prototypes",
    "models.text_encoder": "models.embedders",
    "models.tokens.openclip": "models.tokens.others",
    "models.tokens.torchvision": "models.tokens.others",
    "models.tokens.transformers": "models.tokens.others",
    "models.traced": "models.outputs",
    "models.transformers_clip": "models.transformers_encoders",
    "models.transformers_detectors": "models.detectors",
    "models.transformers_modules": "models.text_modules",
    "models.transformers_weights": "models.fitting",
    "models.watched": "models.layers",
    "packing": "data.packing",
    "phrases": "data.text",
    "plan": "check.plan",
    "players.boxes": "players.label_maps",
    "players.maps": "players",
    "players.masks": "players.label_maps",
    "players.opencv": "players.connected",
    "progress": "run.progress",
    "questions.compare.files": "questions.compare.agreement",
    "questions.compare.orders": "questions.compare.drift",
    "questions.compare.thresholds": "questions.compare.agreement",
    "questions.export.arrays": "questions.export.writing",
    "questions.export.file_names": "questions.export.index",
    "questions.export.files": "questions.export.writing",
    "questions.export.folders": "questions.export.chosen",
    "questions.export.photograph_size": "questions.export.drawing",
    "questions.recommendation.answer": "questions.recommendation",
    "questions.recommendation.candidates": "questions.recommendation",
    "questions.recommendation.files": "questions.recommendation",
    "questions.recommendation.race": "questions.recommendation",
    "questions.recommendation.values": "questions.recommendation",
    "questions.reevaluation.history": "questions.reevaluation.result",
    "questions.reevaluation.quantities": "questions.reevaluation.verdicts",
    "questions.reevaluation.section": "questions.reevaluation.judging",
    "questions.verify.sweeps": "questions.verify",
    "ray_token": "host.failures",
    "recommendation": "questions.recommendation",
    "recommendation.told": "questions.recommendation",
    "redaction": "host.failures",
    "reevaluation": "questions.reevaluation",
    "reevaluation.mass": "questions.reevaluation.box_overlap",
    "reevaluation.night": "questions.reevaluation.result",
    "renamed": "earlier.renamed",
    "report.answered": "report.gallery",
    "report.bundle": "report.page",
    "report.curves": "report.paper",
    "report.failed": "report.provenance",
    "report.images": "report.gallery",
    "report.text": "report.tables",
    "rows.compact": "rows.rewrite",
    "rows.earlier": "earlier.rows",
    "rows.schema": "rows.directory",
    "rows.storage": "rows.directory",
    "rows.version2": "earlier.rows",
    "run.addresses": "run.outcome",
    "run.embedded": "run.cluster",
    "run.interruption": "run.lock",
    "run.messages": "run.schedule",
    "run.suspects": "run.worklist",
    "run.token": "host.failures",
    "run.worker": "run.image_pipeline",
    "searches.doubt": "searches.screened",
    "searches.exchange": "searches.revised",
    "searches.fast": "methods.fast",
    "searches.probe_error": "searches.screened",
    "searches.verified": "searches.greedy",
    "statistics.agreement": "statistics.standings",
    "statistics.betting": "statistics.decision",
    "statistics.clusters": "statistics.certainty",
    "statistics.deciding": "statistics.decision",
    "statistics.direction": "statistics.attributes",
    "statistics.draws": "statistics.bootstrap",
    "statistics.files": "statistics",
    "statistics.groups": "statistics",
    "statistics.predicted": "statistics.paired",
    "studies.curves.analysis.common_grid": "studies.curves.analysis.sums",
    "studies.curves.analysis.enough": "studies.curves.analysis.best_method",
    "studies.curves.analysis.highest_confidence": "studies.curves.analysis.sums",
    "studies.curves.analysis.least_removed": "studies.curves.analysis.sums",
    "studies.curves.analysis.published": "studies.curves.analysis.paper_tables",
    "studies.curves.analysis.seeds": "studies.curves.analysis.judged_alike",
    "studies.curves.analysis.summaries": "studies.curves.analysis.aggregate",
    "studies.curves.build": "studies.curves.evaluate.build",
    "studies.curves.cells": "studies.curves.analysis.judged_alike",
    "studies.curves.comparisons": "studies.curves.analysis.comparisons",
    "studies.curves.drawn": "studies.curves.report.section",
    "studies.curves.earlier": "earlier.curves",
    "studies.curves.evaluate.image": "studies.curves.evaluate.work",
    "studies.curves.grid": "studies.curves.analysis.sums",
    "studies.curves.highest": "studies.curves.analysis.sums",
    "studies.curves.orders": "studies.curves.evaluate.stored_orders",
    "studies.curves.paper": "studies.curves.analysis.paper_tables",
    "studies.curves.published": "studies.curves.analysis.paper_tables",
    "studies.curves.rehearsal": "studies.curves.evaluate.dry_run",
    "studies.curves.report.mean_curves": "studies.curves.report.section",
    "studies.curves.report.sample_images": "studies.curves.report.image_figure",
    "studies.curves.samples": "studies.curves.report.image_figure",
    "studies.curves.section": "studies.curves.report.section",
    "studies.curves.seeds": "studies.curves.analysis.judged_alike",
    "studies.curves.shown": "studies.curves.report.image_figure",
    "studies.curves.statistics": "studies.curves.analysis.aggregate",
    "studies.curves.summaries": "studies.curves.analysis.aggregate",
    "studies.curves.sums": "studies.curves.analysis.sums",
    "studies.curves.tables": "studies.curves.report.tables",
    "studies.curves.tiles": "studies.curves.report.gallery_tiles",
    "studies.curves.transfer": "studies.curves.evaluate.transfer",
    "studies.curves.verdict": "studies.curves.analysis.best_method",
    "studies.curves.version2": "earlier.curves",
    "studies.curves.work": "studies.curves.evaluate.work",
    "studies.earlier": "earlier.studies",
    "studies.evidence.summary": "studies.evidence.verdicts",
    "studies.masks.build": "studies.masks.image",
    "studies.masks.controls": "studies.masks.facts",
    "studies.masks.earlier": "earlier.masks",
    "studies.masks.version2": "earlier.masks",
    "studies.masks.work": "studies.masks.image",
    "studies.names": "studies.titles",
    "studies.version2": "earlier.studies",
    "submission.commands": "submission",
    "submission.folder": "submission.local",
    "submission.revision": "submission.package",
    "submission.server": "submission.ray",
    "sweep.beside": "sweep.comparison",
    "sweep.cells": "sweep",
    "sweep.records": "sweep",
    "token": "host.failures",
    "verify": "questions.verify",
    "work.build": "work",
    "workers": "run",
    "workers.actor": "run.actors",
    "workers.actor_pool": "run.actors",
    "workers.backlog": "run.worklist",
    "workers.commit": "run.outcome",
    "workers.crash_bisection": "run.schedule",
    "workers.crash_history": "run.worklist",
    "workers.crew": "run.actors",
    "workers.image_pipeline": "run.image_pipeline",
    "workers.lease": "run.schedule",
    "workers.line": "run.image_pipeline",
    "workers.result": "run.outcome",
    "workers.stop": "run.lock",
    "workers.suspects": "run.schedule",
    "workers.tries": "run.worklist",
    "workers.until": "run.early_stopping",
    "workers.workshop": "run.session",
    "workers.write_errors": "run.outcome",
}
NAMES: Mapping[str, Mapping[str, str]] = {
    "api.modules": {
        "device_of": "models.layers.device_of",
        "dtype_of": "models.layers.dtype_of",
        "unwrapped": "models.loading.unwrapped",
    },
    "models.clip": {"ImageEncoder": "models.transformers_encoders.ImageEncoder"},
    "work": {"model_settings": "run.session.model_settings"},
    "check": {"Report": "CheckReport"},
    "config.schema": {
        name: f"components.limits.{name}"
        for name in ("setting", "at_least", "above", "between", "inside", "one_of", "check")
    },
    "data.index": {
        "PlacedIndex": "ShardIndex",
        "folder": "cache_folder",
        "opened": "unsealed",
        "write": "host.write",
    },
    "data.images": {"Budget": "PixelBudget"},
    "data.selection": {"Listed": "ListedSamples"},
    "data.tars": {"Member": "TarMember"},
    "engine": {
        "Budget": "TokenBudget",
        "Entry": "QueuedRows",
        "Listed": "ObjectRows",
        "Rows": "BatchRows",
    },
    "engine.device": {"Budget": "TokenBudget"},
    "experiments.setsum.digits": {"Composites": "DigitComposites"},
    "experiments.setsum.figure": {"Result": "MethodAccuracy"},
    "game": {"Reads": "game.session.Reads", "Seat": "GameContext", "TOP": "game.session.TOP"},
    "game.reduced_precision": {
        "Roughly": "InReducedPrecision",
        "OnRough": "ReducedProgram",
        "rough": "reduced",
    },
    "game.session": {"Arena": "ImageSession", "Bill": "Cost", "Hands": "SetRows"},
    "host.failures": {"find": "ray_token", "protect": "ray_token"},
    "earlier.functions": {"MoxiMinus": "methods.moxi_minus.MoxiMinus"},
    "judges.curves": {
        name: f"earlier.functions.{name}"
        for name in ("coalitions", "judged_under", "mean_of_steps")
    },
    "masking.multigrid": {"Grid": "MultigridLevel"},
    "methods.gradcam": {
        name: f"earlier.functions.{name}" for name in ("differentiable_logits", "hooked")
    },
    "methods": {"HeatMethod": "HeatMap", "GradientMethod": "HeatMap"}
    | {
        name: f"earlier.functions.{name}"
        for name in ("by_heat", "gradient_heat", "mean_over_points")
    },
    "methods.moxi_minus": {"singles": "earlier.functions.singles"},
    "masking.token_drop": {
        name: f"models.tokens.timm.{name}" for name in ("is_plain", "first_tokens")
    },
    "methods.rollout": {"attention": "models.tokens.timm.attention"},
    "models.embedders": {
        name: f"models.prototypes.{name}" for name in ("TextPrototypes", "text_prototypes")
    },
    "models.outputs": {"YES_OR_NO": "yes_or_no", "LogitsOf": "models.asked.LogitsOf"},
    "models.tokens": {"named": "models.asked.kind"},
    "models.transformers_tasks": {"squashed": "models.image_processors.squashed"},
    "models.weights": {
        "fit_weights": "models.fitting.fit_weights",
        "hash_weights": "models.loading.hash_weights",
        "reason": "host.failures.one_line",
    },
    "data.packing": {"Plan": "PackingPlan"},
    "check.plan": {"Plan": "MethodCost"},
    "questions.reevaluation.box_overlap": {"with_mass": "with_box_overlap"},
    "questions.reevaluation.result": {"Night": "NightlyResult"},
    "questions.reevaluation.verdicts": {"Verdict": "QuantityVerdict"},
    "report": {"Curve": "MeanCurve", "View": "PhotoView"},
    "studies.curves.report.image_figure": {"overlay": "report.figures.lit"},
    "rows": {"Kind": "RowKind"},
    "rows.committed": {"Found": "CommittedRows"},
    "rows.directory": {"Kind": "RowKind"},
    "run": {
        "First": "run.session.First",
        "Outcome": "run.outcome.Outcome",
        "RowCounts": "run.outcome.RowCounts",
        "Rows": "run.outcome.RowCounts",
        "RunSession": "run.session.RunSession",
        "Stop": "run.lock.StopSignal",
        "StopSignal": "run.lock.StopSignal",
        "Workshop": "run.session.RunSession",
        "run": "run.session.run",
        "stop_of": "run.lock.stop_of",
    },
    "run.actors": {"Crew": "ActorPool", "Member": "PoolActor", "Spent": "PoolJob"},
    "run.cluster": {"Group": "ActorGroup", "Plan": "ActorLayout"},
    "run.early_stopping": {"Until": "EarlyStopping"},
    "run.lock": {"Stop": "StopSignal"},
    "run.outcome": {"Rows": "RowCounts", "committing": "write_errors_named"},
    "run.progress": {"ending": "_remarks"},
    "run.resume": {name: f"run.worklist.{name}" for name in ("Stamps", "resumed")},
    "run.schedule": {
        "Report": "ActorReport",
        "Seat": "ActorState",
        "Suspects": "CrashBisection",
    },
    "run.session": {"Workshop": "RunSession"},
    "run.image_pipeline": {"Line": "ImagePipeline"},
    "run.worklist": {"Backlog": "Worklist", "Tries": "CrashHistory"},
    "searches.screened": {"Doubt": "ProbeError"},
    "searches.probes.first_order": {"Told": "RemovalValues"},
    "statistics.scan": {"Scan": "StoredRows"},
    "studies": {"Score": "CellScore", "Kind": "RowKind"},
    "studies.curves.analysis.best_method": {"Verdict": "BestMethod"},
    "studies.curves.analysis.judged_alike": {
        "Cell": "ComparisonGroup",
        "Member": "ComparedMethod",
        "cells": "comparison_groups",
        "Pool": "PooledSeeds",
    },
    "studies.curves.analysis.aggregate": {"Group": "GroupSummary", "Told": "Summaries"},
    "studies.curves.analysis.sums": {"Tally": "GroupSums"},
    "studies.curves.evaluate.work": {"remembered": "order_of_row"},
    "studies.masks.programs": {
        "Look": "MaskedLogits",
        "Saliency": "MeanSaliency",
        "Seen": "MaskedImage",
    },
    "studies.masks.rows": {
        name: f"studies.masks.facts.{name}" for name in ("converged", "facts_of", "phi", "residual")
    },
    "submission.local": {"Folder": "SubmissionFolder"},
    "sweep": {"Swept": "CellRecord", "add": "remember", "read": "remembered"},
    "sweep.comparison": {"Line": "CellScores"},
    "sweep.running": {"Swept": "SweepResult"},
    "questions.verify": {
        "Tally": "Examples",
        "Verdict": "RowCheck",
        "Found": "CommittedRows",
    },
}
"""By today's module: where it has no dots, the new name is in the same module."""


def here(name: str) -> str:
    """What one of our modules is called in this process, given by any of its names: `import_module`
    needs it, import statements know it."""
    for other, now in CALLED.items():
        if name == other or name.startswith(f"{other}."):
            return now + name.removeprefix(other)
    return name


def job_module(job: str) -> str:
    """What `python -m` starts a job by, where `jobs` may be somebody else's too."""
    return f"pixel_quorum {job}" if APART else f"jobs.{job}"


def _import(
    name: str,
    globals: Mapping[str, Any] | None = None,
    locals: Mapping[str, Any] | None = None,
    fromlist: Sequence[str] | None = (),
    level: int = 0,
) -> ModuleType:
    """What an import statement of our modules does where `pipeline` may be somebody else's."""
    now = name if level else here(name)
    found = builtins.__import__(now, globals, locals, fromlist or (), level)
    return found if fromlist or now == name else sys.modules[here(name.partition(".")[0])]


class _SameModule(Loader):
    def __init__(self, now: str) -> None:
        self.now = now

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = import_module(self.now)


class _OurLoader(SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        if APART:  # Python takes import statements from there, see its documentation of exec()
            vars(module)["__builtins__"] = vars(builtins) | {"__import__": _import}
        super().exec_module(module)
        names = NAMES.get(module.__name__.removeprefix(f"{PACKAGE}."))
        if names is None:
            return

        own = vars(module).get("__getattr__")

        def earlier(name: str) -> Any:
            if name not in names and own is not None:
                return own(name)
            if name not in names:
                raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
            place, _, now = names[name].rpartition(".")
            return getattr(import_module(f"{PACKAGE}.{place}") if place else module, now)

        vars(module)["__getattr__"] = earlier


class Finder(MetaPathFinder):
    """Lets imports find all this."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Whatever of ours has another name, and modules of which something has."""
        now = here(fullname)
        if now != fullname:
            ours = self._is_ours(fullname.partition(".")[0])
            return ModuleSpec(fullname, _SameModule(now)) if ours else None
        package, _, name = fullname.partition(".")
        if package != PACKAGE:
            return None
        folder, below = name, ""
        while folder and folder not in MODULES:
            folder, _, last = folder.rpartition(".")
            below = f".{last}{below}"
        if folder:
            return ModuleSpec(fullname, _SameModule(f"{PACKAGE}.{MODULES[folder]}{below}"))
        if not APART and name not in NAMES:
            return None
        spec = PathFinder.find_spec(fullname, [str(ROOT)] if name == "jobs" else path, target)
        if spec and isinstance(spec.loader, SourceFileLoader):
            spec.loader = _OurLoader(fullname, spec.loader.path)
        return spec

    def _is_ours(self, package: str) -> bool:
        """Whether a folder beside this one is what Python has or finds by that name."""
        if package in sys.modules:
            spec = getattr(sys.modules[package], "__spec__", None)
        else:
            others = (finder for finder in sys.meta_path if finder is not self)
            found = (finder.find_spec(package, None) for finder in others)
            spec = next(filter(None, found), None)
        file = spec.origin if spec else None
        return file is not None and Path(file).resolve().parent.parent == ROOT
