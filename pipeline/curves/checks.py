"""Check the main job before it starts: its settings, its input files and the user's code."""

from collections.abc import Iterator

from ..attribution.metrics.protocol import MetricTraits
from ..data import SampleRef
from ..errors import UsageError
from ..inference.engine import Engine
from ..studies.base.work.checks import ModelFiles, WorkChecks
from ..studies.base.work.trials import Subject, TrialImage
from .class_orders import check_same_class_order
from .dry_run import run_dry_run
from .metric_inputs import describe_metric_inputs
from .trial_subjects import MetricSubject, iter_subjects
from .work import CurvesWork


class CurvesChecks(WorkChecks[CurvesWork]):
    """The checks before a run that computes orders with its methods."""

    def check_settings(self) -> None:
        """Try the maskings, the methods and the metrics on a synthetic image.

        `UsageError` is raised if one of them would fail on every image.
        """
        work = self.work
        run_dry_run(
            work.model,
            work.blank_regions_HW,
            masking=work.masking,
            methods=work.methods,
            scorings=work.scorings,
            target=work.target if work.answer is None else "prediction",
            prior=work.prior,
        )

    def check_model_files(self) -> list[ModelFiles]:
        """Match the stored heatmaps with the images."""
        return list(self.work.heatmap_inputs.check())

    def describe_inputs(self) -> list[str]:
        """Say how the metrics read masks and labels. Missing labels raise UsageError."""
        return [
            line
            for name, metric in self.work.metrics.items()
            for line in describe_metric_inputs(self.work, metric, f"metrics.{name}")
        ]

    def iter_trial_subjects(self) -> Iterator[Subject]:
        """Yield the user's methods, metrics and network."""
        work = self.work
        return iter_subjects(work.evaluation, work.model, work.methods, work.metrics)

    def read_trial_image(self, ref: SampleRef, subject: Subject) -> TrialImage:
        """Decode an image and select its target, or raise ValueError."""
        work = self.work
        image = work.prepare_image(ref, [], {})
        masking = work.scorings[0].curve_masking
        if image.regions_HW is None and subject.role == "network":
            # The driver tries the network, and must not compute the heatmap of `players.prior`.
            image = image._replace(regions_HW=work.blank_regions_HW, masking_states={})
            work.begin_masking(image, masking)
        engine = Engine(work.model, counts_flops=False)
        (session,) = engine.run([work.predict_and_select_target(image, {})], in_flight=1)
        (game,) = engine.run([session.open_game(masking)], in_flight=1)
        is_metric = isinstance(subject, MetricSubject)
        return TrialImage(
            key=game.key,
            image_CHW=image.view.image_CHW.clone(),
            regions_HW=session.regions_HW,
            target=game.target,
            annotations=subject.metric.read_annotations(game) if is_metric else {},
        )


class TransferChecks(CurvesChecks):
    """The checks before a run that scores the stored orders of another model."""

    def check_settings(self) -> None:
        """Try the metric on a synthetic image, and raise `UsageError` if it cannot work.

        The heatmap method from which players are derived is not tried, because it ran on the other
        model.

        A metric that runs the method again is always rejected.
        """
        work = self.work
        check_same_class_order(work)
        if any(MetricTraits(metric).explains_again for metric in work.metrics.values()):
            raise UsageError(
                f"orders={work.source_run}: This metric explains images again, which only the "
                "model of these orders can do. Choose another metric, such as regions, "
                "or remove the setting orders."
            )
        run_dry_run(
            work.model,
            work.blank_regions_HW,
            masking=work.masking,
            methods=work.methods,
            scorings=work.scorings,
            target=work.target,
        )
