"""Warn if the user's patch of a library falsifies the gradients of the built-in methods.

Their fingerprints cannot show that. The affected orders are therefore recorded, and a later process
without the patch computes them again.
"""

import json
from collections.abc import Callable
from contextlib import suppress

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...core.components.user_code.functions import CODE_FOLDER
from ...core.storage import RunDir, rewrite
from ...core.storage.writer import recover_staging
from ...models.library_patches import has_true_gradient, list_library_patches
from ...studies.base.work import Work
from .trials import MAX_TRIED_IMAGES

RECORD = f"{CODE_FOLDER}/patched-orders.json"


class PatchedRows:
    """Follows one run under the lock. Create it after the trials, which may apply a patch."""

    def __init__(self, run: RunDir, work: Work, *, has_own_code: bool):
        self._run = run
        self._orders = {
            name: part.order_fingerprints[name]
            for part in work.parts
            for name in part.gradient_baselines
        }
        self._parts = work.parts
        self._recorded: set[str] = set(run.read_optional_json(RECORD, list) if self._orders else ())
        is_at_risk = self._orders and (has_own_code or self._recorded)
        self._patches = _list_harmful_patches(work.parts[0]) if is_at_risk else []

    def discard_if_unpatched(self, log: Callable[[str], None]) -> None:
        """Delete the rows computed with monkey-patched gradients, once the patch is gone."""
        wrong = {name: order for name, order in self._orders.items() if order in self._recorded}
        if self._patches or not wrong:
            return
        recover_staging(self._run)
        orders, column = pa.array(wrong.values()), "order_fingerprint"
        rewrite.discard_rows(
            self._run, lambda rows: np.asarray(pc.is_in(rows[column], orders)), [column]
        )
        self._save(self._recorded - {*wrong.values()})
        log(f"{', '.join(wrong)}: The rows had patched gradients, so they are computed again.")

    def record_and_warn(self, log: Callable[[str], None]) -> None:
        """Warn of methods with rows from patched gradients. Remove stale rows before this."""
        names = dict.fromkeys(
            name
            for part in (self._parts if self._patches else ())
            for name in part.gradient_baselines
            if self._orders[name] in self._recorded or self._lacks_rows(part, name)
        )
        if names:
            self._save(self._recorded | {self._orders[name] for name in names})
            log(
                f"warning: A patch of {', '.join(self._patches)} changes the network's gradients "
                f"in the whole process, also for {', '.join(names)}. Compute these alone, in a new "
                "process without the patch. Then add your method, with the patch in its function."
            )

    def _lacks_rows(self, work: Work, method: str) -> bool:
        if not self._run.list_parts():
            return True
        rows = self._run.read(["shard", "key"], fingerprint=work.fingerprints[method])
        stored = set(zip(rows["shard"].to_pylist(), rows["key"].to_pylist(), strict=True))
        return any(
            (index.shard, key) not in stored
            for index, positions in work.data.select_samples()
            for key in index.keys.take(positions).to_pylist()
        )

    def _save(self, orders: set[str]) -> None:
        self._recorded = orders
        self._run.write(self._run.path(RECORD), json.dumps(sorted(orders)).encode())


def _list_harmful_patches(work: Work) -> list[str]:
    patches = list_library_patches(work.model.unmerged_module)
    for ref in work.iter_spread_refs(MAX_TRIED_IMAGES) if patches else ():
        with suppress(ValueError):  # The rows of an unreadable image report the cause.
            return [] if has_true_gradient(work.model, work.load_image(ref)[1]) else patches
    return []
