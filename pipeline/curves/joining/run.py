"""The sequence of a join: read all directories, refuse conflicts, and only then write."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from ...core.storage import RunDir
from ...core.storage.earlier_samples import save_earlier_samples
from ...core.storage.gaps import describe_gaps, find_unfinished
from ...core.storage.requests import save_requests
from ...core.storage.writer import recover_staging
from ...core.system.counts import join_words
from ...data.stored_images import join_images
from ...errors import RunError
from ...runtime.run.errors import translate_write_errors
from ...runtime.run.reuse.lock import Lock
from ..rows import CURVES
from . import copying, records
from .datasets import check_image_names, join_datasets
from .directories import Directory, read_sources
from .images import ImageVersions
from .index import RowIndex
from .methods import MethodVersions, discard_shelved_copies
from .slices import withdraw_renamed_slices


@dataclass(frozen=True, kw_only=True)
class JoinResult:
    """What a join has done.

    Attributes:
        n_rows: The number of current rows in the joined directory.
        n_added: How many of them this join has copied.
        edited: The methods whose earlier rows have made way for those of a new version.
        gaps: A sentence for each unfinished directory, and for missing or shifted slices.
        is_unfinished: Whether an unfinished directory is among the gaps.
    """

    n_sources: int
    n_rows: int
    n_added: int
    edited: Sequence[str]
    gaps: Sequence[str]
    is_unfinished: bool

    def format_summary(self) -> str:
        """Return the lines for the terminal."""
        sources = "1 directory" if self.n_sources == 1 else f"{self.n_sources} directories"
        lines = [f"{name} has changed, so its rows are replaced." for name in self.edited]
        total = f"Joined {sources}: {self.n_added:,} of {self.n_rows:,} rows are new."
        return "\n".join([*lines, total])


def join_runs(
    out: str,
    sources: Sequence[str],
    plugins: Sequence[str] = (),
    *,
    overwrite: bool = False,
    samples: records.KeysByShard | None = None,
    wait_s: float = 600.0,
    is_temporary: bool = False,
) -> JoinResult:
    """Add the current rows of some run directories to `out`, without writing a report.

    Args:
        out: The target, which may have rows of its own.
        sources: Paths, URLs or globs.
        plugins: The packages whose data sets may be opened.
        overwrite: Whether the sources win every conflict with the target. Otherwise, a source
            replaces only the versions that it had itself at an earlier join.
        samples: The keys of the only images to copy, by their shard.
        wait_s: How long to wait for the target's lock.
        is_temporary: Whether the target may share its files with the sources, as hard links.

    Raises:
        UsageError: If a source is missing or two directories conflict. No row has changed then.
        RunError: If there are no rows yet, or if the copying has to stop.
    """
    run = RunDir(out, CURVES)
    directories = read_sources(sources, run)
    with Lock(run, wait_s=wait_s) as lock:
        with translate_write_errors(out):
            recover_staging(run)
            target = Directory(run)
        index = RowIndex([target, *directories])
        if samples is not None:
            wanted = {(shard, key) for shard, keys in samples.items() for key in keys.to_pylist()}
            index.current_N &= index.in_target_N | index.image.map(lambda x: x[1:]).mark(wanted)

        images = ImageVersions(index, overwrite=overwrite)
        methods = MethodVersions(index, images.earlier_inputs, overwrite=overwrite)
        renamed = withdraw_renamed_slices(index)
        images.compare()
        check_image_names(index)
        chosen_N = copying.choose_rows(index, methods.unconfirmed)
        copied_N = chosen_N & ~index.in_target_N
        kept_N = index.in_target_N & ~index.fingerprint.mark(methods.shelved)
        removed_N = index.mark_copies(kept_N, of_N=copied_N)
        removed_N |= kept_N & index.fingerprint.mark(methods.dropped | renamed)
        replaced = {*methods.shelved, *methods.dropped}
        if not len(chosen_N):
            names = join_words([directory.name for directory in directories])
            raise RunError(
                f"join: There is nothing to join, because there are no rows yet in {names}."
            )
        # A copy of some samples does not answer for the gaps of its source.
        requests = records.join_requests(index, replaced | renamed) if samples is None else []
        datasets = join_datasets(index, plugins)
        model_names = copying.name_models(index)
        scope = records.join_scopes(index, datasets, model_names)

        # Whatever describes the new rows is written before them, so that any step may be the last.
        with translate_write_errors(out):
            save_earlier_samples(run, [source.run for source in directories])
            save_requests(run, requests)
            scope.save_as_last(run, is_join=True)
            copying.remove_rows(index, removed_N)
            images.save_outdated(copied_N)
            # No current row is left whose image the new records would describe wrongly.
            join_images(run, [source.run for source in directories])
            methods.save()
            images.save_inputs()
            copying.copy_stamps(index, copied_N, kept_N & ~removed_N)
            datasets.save(run)
            records.join_cells(index)
            records.join_commands(index, datasets)
            records.join_coverages(index)
            records.join_display_names(index)
            copying.copy_rows(index, copied_N, model_names, lock.check, may_link=is_temporary)
            discard_shelved_copies(run)
            if not is_temporary:
                copying.copy_kept_heatmaps(index, samples)
            unfinished = {x for _, _, own in find_unfinished(run, requests) for x in own}
            requests = [
                replace(x, state="finished")
                if x.state == "open" and x.fingerprint not in unfinished
                else x
                for x in requests
            ]
            save_requests(run, requests)
    return JoinResult(
        n_sources=len(directories),
        n_rows=int(chosen_N.sum()),
        n_added=int(copied_N.sum()),
        edited=sorted({index.methods[fingerprint] for fingerprint in replaced}),
        gaps=describe_gaps(run, requests),
        is_unfinished=bool(unfinished),
    )
