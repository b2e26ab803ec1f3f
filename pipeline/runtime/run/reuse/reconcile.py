"""Compare a request with what is stored, and say what to shelve, to drop and to compute.

All other rows are kept. `reconcile` is the only place that decides this, for runs, finished runs,
sweeps and regression checks. It reads no file and runs no model. Where a rule needs either, it
asks a question. `current_rows` answers questions and carries out steps, until no step is left.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Literal, NamedTuple

from ....core.components.user_code.description import name_changed_parts
from ....core.storage.versions import RowVersion
from ....studies.base.result import Result
from ..request import RunRequest
from . import steps
from .steps import Evidence, Step
from .stored_state import RowGroup, StoredState

Moment = Literal["before_run", "after_patch", "after_stop", "after_run", "after_command"]
Rule = Callable[[RunRequest, StoredState, Evidence], Iterator[Step]]


class Decision(NamedTuple):
    """The next steps, and the results that lack rows. These are final once there are no steps."""

    steps: Sequence[Step]
    compute: Sequence[Result]


def reconcile(
    request: RunRequest, stored: StoredState, evidence: Evidence, moment: Moment
) -> Decision:
    """Return the steps of the first rule that has any left. Later rules depend on their effect."""
    compute = [result for result in request.results if result.fingerprint in stored.missing]
    for rule in RULES[moment]:
        if left := [step for step in rule(request, stored, evidence) if step not in evidence.done]:
            return Decision(left, compute)
    return Decision([], compute)


def shelve_other_versions(request: RunRequest, stored: StoredState, _: Evidence) -> Iterator[Step]:
    """Shelve the rows of code with another source or result, also for other models and metrics."""
    requested = {result.fingerprint: result.version for result in request.results}
    revisions = {key: trial.revision for key, trial in request.trials.items()}
    for old in stored.versions.values():
        edited = {
            name: version
            for name, version in old.code.items()
            if name in request.code and request.code[name].version != version
        }
        new = requested.get(old.fingerprint)
        if not old.has_same_source(new) if new else edited:
            lines = [_describe_edit(request, stored, *edit) for edit in edited.items()]
        elif changed := [request.trials[key] for key in old.list_changed_results(revisions)]:
            cause = next((trial for trial in changed if trial.is_network), changed[0])
            lines = [f"{cause.setting} {cause.reason}, so its rows are replaced."]
        else:
            continue
        yield from _withdraw_lent_orders(stored, old)
        yield steps.Shelve(old, message="\n".join(lines))


def restore_known_versions(request: RunRequest, stored: StoredState, _: Evidence) -> Iterator[Step]:
    """Restore shelved rows if the user's code is again as it was when they were computed."""
    for result in request.results:
        shelved = stored.restorable.get(result.fingerprint)
        # The two are equal after an interruption.
        if shelved and stored.versions.get(result.fingerprint) in (None, shelved):
            text = f"{result.method}: This version has run before, so its rows are used again."
            yield steps.Restore(shelved, message=text)


def shelve_unusable_rows(request: RunRequest, stored: StoredState, _: Evidence) -> Iterator[Step]:
    """Set aside the requested rows that may be wrong, although they have the right fingerprint."""
    unusable = {x for source in stored.sources for x in source.unusable_fingerprints}
    for result in request.results:
        if result.fingerprint in unusable and (n_rows := stored.count_rows({result.fingerprint})):
            rows = RowVersion(
                fingerprint=result.fingerprint, lineage="", order_code={}, metric_code={}
            )
            text = (
                f"{result.method}: {n_rows} rows predate a correction, so they are computed again."
            )
            yield steps.Shelve(rows, is_verified=False, message=text)


def verify_untried_rows(
    request: RunRequest, stored: StoredState, evidence: Evidence
) -> Iterator[Step]:
    """Compare the code with the usable rows and orders that were stored without a trial of it."""
    for result, new in _iter_usable_rows(request, stored):
        old = stored.versions.get(new.fingerprint)
        lacks_trial = bool(new.results.keys() - (old.results if old else {}))
        has_new_plugin = not old and any(request.code[name].files for name in new.code)
        # Scoring the orders of another run does not run their method.
        is_trusted = request.borrows_orders or not (lacks_trial or has_new_plugin)
        is_valid = is_trusted or evidence.is_reproduced.get(new.fingerprint)
        if is_valid is None:
            yield steps.AskTrials(result.key, result.method, new.fingerprint, bool(new.order_code))
        elif not is_valid:
            text = (
                f"{result.method}: No trial confirms the stored rows, so they are computed again."
            )
            yield steps.Shelve(old or new, is_verified=False, message=text)
        elif (confirmed := _add_results(old or new, new)) != old:
            yield steps.RecordVersion(confirmed)


def record_requested_versions(
    request: RunRequest, stored: StoredState, _: Evidence
) -> Iterator[Step]:
    """Record the version of each result. After an edit of only its metric, it gets the orders."""
    for new in (result.version for result in request.results if result.version):
        old = stored.versions.get(new.fingerprint)
        if (version := _add_results(new, old or new)) != old:
            yield steps.RecordVersion(version, None if old else _find_lender(stored, new))


def drop_patched_rows(
    request: RunRequest, stored: StoredState, evidence: Evidence
) -> Iterator[Step]:
    """Drop the rows that are listed as falsified by a patch, once the process has no such patch."""
    methods = {
        result.order_fingerprint: result.method
        for result in request.results
        if result.uses_gradients and result.order_fingerprint in stored.patched_orders
    }
    if methods and evidence.patches is None:
        yield steps.AskPatches()
    elif methods and not evidence.patches:
        names = ", ".join(methods.values())
        text = f"{names}: The rows had patched gradients, so they are computed again."
        yield steps.DropOrders(frozenset(methods), message=text)
        yield steps.RecordPatched(stored.patched_orders.difference(methods))


def drop_failed_rows(request: RunRequest, stored: StoredState, _: Evidence) -> Iterator[Step]:
    """Drop the requested rows that have failed, if the request retries them."""
    requested = {result.fingerprint for result in request.results if request.retries_failed}
    failed = [x for x in stored.groups if x.fingerprint in requested and x.status != "ok"]
    if n_rows := sum(stored.groups[group] for group in failed):
        text = f"{stored.out}: {n_rows} failed rows will be computed again."
        yield steps.Drop(requested, "failed", message=text)


def drop_stale_rows(request: RunRequest, stored: StoredState, evidence: Evidence) -> Iterator[Step]:
    """Compare doubtful rows with their samples, and drop the stale ones."""
    if comparison := evidence.comparison:
        yield steps.DropStale(comparison, message=comparison.describe())
    elif doubtful := _find_doubtful_groups(request, stored):
        text = "Comparing the stored rows with the current images and annotations ..."
        yield steps.AskSamples(doubtful, message=text)


def refuse_patches(request: RunRequest, stored: StoredState, evidence: Evidence) -> Iterator[Step]:
    """Refuse to compute or to keep rows whose gradients a lasting patch falsifies."""
    may_be_patched = request.code or request.follows_user_code or stored.patched_orders
    methods = {
        result.order_fingerprint: result.method
        for result in request.results
        if result.uses_gradients and may_be_patched
        if result.fingerprint in stored.missing or result.order_fingerprint in stored.patched_orders
    }
    if methods and evidence.patches is None:
        yield steps.AskPatches()
    elif methods and evidence.patches:
        yield _refuse_patches(methods, evidence.patches)


def refuse_late_patches(request: RunRequest, _: StoredState, evidence: Evidence) -> Iterator[Step]:
    """Drop the rows of a patch that appeared only during the run, because its code had no trial."""
    methods = {
        result.order_fingerprint: result.method
        for result in request.results
        if result.uses_gradients and result.fingerprint in evidence.computed
    }
    if methods and evidence.patches:
        yield steps.DropOrders(frozenset(methods))
        yield _refuse_patches(methods, evidence.patches)


def withdraw_lent_orders(request: RunRequest, stored: StoredState, _: Evidence) -> Iterator[Step]:
    """Remove the copies of shelved rows from which an edited metric has taken its orders."""
    for version in (result.version for result in request.results if result.version):
        yield from _withdraw_lent_orders(stored, version)


def drop_superseded_rows(
    request: RunRequest, stored: StoredState, evidence: Evidence
) -> Iterator[Step]:
    """Drop the rows whose settings now give another fingerprint.

    That happens when a component's `version` is raised, or a model is loaded differently. The old
    rows stay until the run has finished, because their orders may be reused.
    """
    requested = {result.fingerprint for result in request.results}
    others = {group.fingerprint for group in stored.groups} - requested
    sources = [x for x in stored.sources if x.dataset and others & {*x.fingerprints.values()}]
    if unknown := [source for source in sources if source.key not in evidence.fingerprints]:
        orders = {result.order_fingerprint for result in request.results}
        sharing = {x.fingerprint for x in stored.groups if x.order_fingerprint in orders}
        for source in unknown:
            yield steps.AskFingerprints(
                source, not sharing.isdisjoint(source.fingerprints.values())
            )
        return
    successors = {
        old: new
        for source in sources
        for method, old in source.fingerprints.items()
        if (new := evidence.fingerprints[source.key].get(method, "")) in requested
        if old not in requested
    }
    if n_rows := stored.count_rows(successors):
        text = f"{stored.out}: {n_rows} outdated rows were replaced."
        yield steps.Supersede(successors, message=text)


def shelve_edited_plugins(
    request: RunRequest, _: StoredState, evidence: Evidence
) -> Iterator[Step]:
    """Shelve the rows of a plugin that was edited during the run, whose version is unknown."""
    for version in (result.version for result in request.results if result.version):
        if version.code.keys() & evidence.edited_plugins:
            yield steps.Shelve(version, is_verified=False)


def drop_covered_estimates(
    request: RunRequest, stored: StoredState, evidence: Evidence
) -> Iterator[Step]:
    """Drop the estimates that a command has replaced with whole curves, and has not requested."""
    requested = {result.fingerprint for result in request.results}
    others = {group.fingerprint for group in stored.groups} - requested
    whole_by_estimate = {
        estimate: whole
        for source in stored.sources
        for estimate, whole in source.whole_fingerprints.items()
        if whole in requested and estimate in others
    }
    if unknown := sorted(whole_by_estimate.keys() - evidence.is_covered.keys()):
        yield from (steps.AskCoverage(name, whole_by_estimate[name]) for name in unknown)
    elif covered := set(filter(evidence.is_covered.get, whole_by_estimate)):
        text = f"{stored.out}: Whole curves have replaced {stored.count_rows(covered):,} estimates."
        yield steps.Drop(covered, message=text)


RULES: Mapping[Moment, Sequence[Rule]] = {
    "before_run": (
        shelve_other_versions,
        restore_known_versions,
        shelve_unusable_rows,
        verify_untried_rows,
        record_requested_versions,
        drop_patched_rows,
        drop_failed_rows,
        drop_stale_rows,
        refuse_patches,
    ),
    "after_patch": (refuse_late_patches,),
    "after_stop": (shelve_edited_plugins,),
    "after_run": (
        withdraw_lent_orders,
        drop_superseded_rows,
        shelve_edited_plugins,
    ),
    "after_command": (drop_covered_estimates,),
}


def _refuse_patches(methods: Mapping[str, str], patches: Sequence[str]) -> Step:
    return steps.Refuse(
        f"methods: A patch of {', '.join(patches)} changes the network's gradients in the whole "
        f"process, so it would falsify {', '.join(methods.values())}. Apply the patch inside your "
        "function, which confines it to that function. Otherwise compute these methods in a new "
        "process without your code."
    )


def _find_doubtful_groups(request: RunRequest, stored: StoredState) -> set[tuple[str, str]]:
    """Return the fingerprint and shard of the rows whose stamps do not prove that they are valid.

    The rows of other settings matter if their shard has changed, if their orders are needed, or if
    they must show the same other images. Such rows are valid if they have been verified for the
    reading of any requested result.
    """
    own = {result.fingerprint: result.reading_stamp for result in request.results}
    orders = {result.order_fingerprint for result in request.results}
    draws = {name for result in request.results for name in result.draws}
    with_same_draws = {
        fingerprint
        for source in stored.sources
        if not draws.isdisjoint(source.draws)
        for fingerprint in source.fingerprints.values()
    }

    def is_unverified(group: RowGroup) -> bool:
        reading = stored.verified.get((group.fingerprint, group.shard))
        if group.fingerprint in own:
            return stored.shards[group.shard] or reading != own[group.fingerprint]
        if group.order_fingerprint in orders or group.fingerprint in with_same_draws:
            return stored.shards[group.shard] or reading not in own.values()
        return stored.shards[group.shard] and group.dataset == request.dataset

    groups = [group for group in stored.groups if group.shard in stored.shards]
    doubtful = {(group.fingerprint, group.shard) for group in filter(is_unverified, groups)}
    is_urgent = any(fingerprint in own or stored.shards[shard] for fingerprint, shard in doubtful)
    return doubtful if is_urgent or own.keys() & stored.missing else set()


def _iter_usable_rows(
    request: RunRequest, stored: StoredState
) -> Iterator[tuple[Result, RowVersion]]:
    """Yield the result and the due version of the rows that the user's code builds on.

    They are the stored rows of a requested result, and those of other metrics with its orders.
    """
    orders = {group.fingerprint: group.order_fingerprint for group in stored.groups}
    seen = {version.shelf for version in stored.previous.values()}
    seen |= {result.fingerprint for result in request.results if result.version}
    for result in request.results:
        if result.version is None:
            continue
        if result.fingerprint in orders:
            yield result, result.version
        of_orders = replace(result.version, metric_code={}, metric_results={})
        for other, order in () if request.borrows_orders else orders.items():
            if order == result.order_fingerprint and other not in seen:
                seen.add(other)
                yield result, replace(of_orders, fingerprint=other, lineage=other)


def _add_results(version: RowVersion, other: RowVersion) -> RowVersion:
    """Return a version that also has those trials of another version that it lacks."""
    return replace(
        version,
        order_results=other.order_results | version.order_results,
        metric_results=other.metric_results | version.metric_results,
    )


def _find_lender(stored: StoredState, version: RowVersion) -> RowVersion | None:
    """Return the previous version of some rows if only their metric has been edited."""
    previous = stored.previous.get(version.lineage)
    if previous is None or previous.order_code != version.order_code:
        return None
    return previous if version.order_results.items() <= previous.order_results.items() else None


def _withdraw_lent_orders(stored: StoredState, version: RowVersion) -> Iterator[Step]:
    if (lender := _find_lender(stored, version)) and stored.count_rows({lender.shelf}):
        yield steps.WithdrawOrders(lender)


def _describe_edit(request: RunRequest, stored: StoredState, name: str, old_version: str) -> str:
    """Say which functions and values differ between two versions of some code."""
    old_parts = stored.code_parts.get(old_version)
    changed = name_changed_parts(old_parts, request.code[name].parts) if old_parts else ""
    return (
        f"{name} has changed ({changed or 'code_version'}), so its rows are replaced. "
        f"The previous code_version was {old_version}."
    )
