"""A tiny command for each benchmark."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from torchvision.transforms import v2

from tests.benchmarks.programs import stand_ins
from tests.benchmarks.programs.stand_ins import (
    NO_RAY,
    Changed,
    bind,
    extend_search,
    force,
    keep_first,
    measure_fork,
)
from tests.support import pets
from tests.support.commands import run_job_inline


@dataclass(frozen=True)
class Case:
    """One command of a benchmark.

    Attributes:
        command: What follows `python -m benchmarks.`, in an empty folder. `$name` is a fixture.
        prints: A part of a line of the output, in which `#` is a number and `*` is any text.
        patches: New values by dotted name. A name that begins with a dot belongs to the program.
        after: The commands that the program needs first.
        fixtures: The fixtures that the command does not name.
        mocked: The packages that are imported, but need not be installed.
        variant: What tells the cases of one program apart.
    """

    command: str
    prints: str
    patches: Mapping[str, Any] = field(default_factory=dict)
    after: Sequence[str] = ()
    fixtures: Sequence[str] = ()
    mocked: Sequence[str] = ()
    variant: str = ""

    @property
    def program(self) -> str:
        return self.command.split()[0]

    def __str__(self) -> str:
        return f"{self.program}-{self.variant}" if self.variant else self.program


ORDERS = "--data $tars --model $small_model_file --images 2"
SMALL_MODEL = "model=mobilenetv3_small_100 model.preprocessing.input_size=[3,64,64]"
PETS = " ".join(pets.SETTINGS[1:]) + " model.weights=$stamped_pets/weights.pth"
THIN_VIT = {"timm.create_model": force(pretrained=False, depth=1, embed_dim=24, num_classes=10)}
SMALL_GPU_BENCHMARK = {
    "benchmarks.gpu.bare_pass.BATCH_SIZE": 2,
    "benchmarks.gpu.peers.DECODING_PROCESSES": 0,
    "benchmarks.gpu.peers.WARM_UP_BATCHES": 1,
    "benchmarks.gpu.peers.PEERS": Changed(lambda x: {name: (x[name][0], 1) for name in x}),
}
SMALL_INPUT = {"timm.create_model": bind(pretrained_cfg_overlay={"input_size": (3, 32, 32)})}
BIRDS = {
    **SMALL_INPUT,
    "benchmarks.audits.birds_data.IMAGES_PER_CLASS": {"train": 20, "audit": 40, "test": 4},
    "benchmarks.audits.birds_data.SIDE": 32,
    "benchmarks.audits.birds_data.MARGIN": 2,
    "benchmarks.audits.birds_data.BIRD_SIDES": (12, 16),
}
FACES = {
    ".MODEL": "mobilenetv3_small_100",
    ".SIDE": 56,
    "benchmarks.reproduction.running.run_job": run_job_inline,
}
CROPS = {
    "benchmarks.scale.large_run.IMAGES_PER_TAR": 8,
    "benchmarks.scale.large_run.measure_command": measure_fork,
}
PREPARE = Changed(lambda prepare: v2.Compose([v2.Resize((32, 32)), *prepare.transforms[1:]]))
AT_32_PIXELS = Changed(lambda settings: [x.replace("128", "32") for x in settings])
REAL_DATA = {
    "benchmarks.real_data.audits.MODEL_SETTINGS": AT_32_PIXELS,
    "benchmarks.real_data.audits.measure_command": measure_fork,
    "benchmarks.real_data.training.PREPARE": PREPARE,
    "benchmarks.real_data.last_layers.PREPARE": PREPARE,
}
REAL_COMMANDS = REAL_DATA | {".measure_command": measure_fork}
ACTIONS = {"benchmarks.real_data.training.N_EPOCHS": 10}
"""All cases share the model of the actions, which needs these epochs to learn its shortcut."""
FEW_TESTS = "--set findings.concepts=0 findings.groups=2"
AUDIT_ACTIONS = f"real_data $clones $work --sets actions {FEW_TESTS}"

FAST_CASES = [
    Case("certainty --runs 1 --methods 2", "difference / scale"),
    Case("curve_points $whole_run --points 4", "| deletion: moxi_fast - random_0 | #% | #%, #%"),
    Case(
        "estimated_curves $whole_run --points 4 --images 20 --draws 2 --figure curves.png",
        "moxi_fast, insertion | 20 of 3 | # ±#",
    ),
    Case("stored_coverage $whole_run --samples 4", "| regions | deletion | #"),
    Case("planned_power $whole_run --samples 2", "pilots of 100: 80% promised, #% resolved"),
    Case("group_errors --datasets 1", "1000 groups of 50, hits: #%"),
    Case("misplaced_boxes $imagenette/boxes.csv", "exchanged axes | # | # | #", {".N_DRAWS": 1}),
    Case(
        f"mosaic_partners seeds $tars {SMALL_MODEL} dataset.limit=8 report=false",
        "The intervals allow #, and # of 2 contain that average.",
        {".N_SEEDS": 2},
        variant="seeds",
    ),
    Case(f"screened {ORDERS} --grid 5", "| `moxi_fast(quality=draft)` | deletion | 2 | # |"),
    Case(f"searches {ORDERS} --grid 3", "| `smdl_phasewin` | 2 | #"),
    Case(
        f"unseen_maskings {ORDERS} --grid 4 --methods moxi_fast lime gradcam",
        "| gradcam | 2 | # | # | # | # |",
        {".N_FORWARDS": 40},
    ),
    Case("sequential_errors", "1500 images, outliers: #% wrong, #% before the end", {".N_RUNS": 4}),
    Case(
        "pairs known --games 1",
        "| planted | 9 | 512 | # | # |",
        {
            "benchmarks.pairs.known_games.SIZES": keep_first(1),
            "benchmarks.pairs.known_games.N_TIMED_GAMES": 1,
        },
        variant="known",
    ),
    Case("nights --nights 1", "| 5 points | 500 | 10 | #% | #%"),
    Case("large_intervals --trials 1", "skewed clusters of 1 to 4: mean #% of 1"),
    Case("large_schedule", "11,996 images are done, and 4 were given up.", {".N_IMAGES": 12_000}),
    Case("large_export --images 200", "200 images: # s"),
    Case("resume 100 run", "100 images, 800 of 800 rows in 1 parts"),
    Case(
        "moxi --every 196 --rounds 1 --device cpu --objective insertion",
        "speed-up, CPU # [#, #]",
        THIN_VIT | {".MatmulCeiling": bind(size=64)},
    ),
    Case(
        "undesirable_minimum --shards $tars/0.tar --steps 5",
        "F-NTC # of 8: probabilities",
        SMALL_INPUT,
    ),
    Case(
        "undesirable_plain $tars --images 2 --steps 2",
        "| plain | F-NTC | # [#, #] | # [#, #] |",
        SMALL_INPUT | {".MODEL": "resnet18.a1_in1k"},
    ),
    Case("evidential_head $imagenette/images --per-class 5 --side 32", "annealing=10: #%"),
]

SLOW_CASES = [
    # Attribution
    Case(
        f"cheat_panel $tars {SMALL_MODEL} players.grid=4 {NO_RAY} tracking=disabled",
        "eighth_power (copy): it fails.",
    ),
    Case(
        "metric_agreement",
        "| regions | 0.000# |",
        {
            ".CASES": keep_first(1),
            ".RECORD": Changed(lambda path: type(path)(path.name)),
            "benchmarks.metric_agreement.outside.Outside.compare_all": (
                stand_ins.replay_outside_metrics
            ),
        },
        mocked=[
            *("evaluation", "keras", "quantus", "util.test_methods"),
            *("xplique", "xplique.metrics", "xplique.wrappers"),
        ],
    ),
    Case(
        "mosaic_agreement $imagenette/images",
        "mosaic: # at most, in 2 rows",
        {".SETTINGS": Changed(lambda x: (*x, "dataset.limit=2", "label_check=skip"))},
        fixtures=["quantus"],
    ),
    Case(
        "mosaic_partners cost",
        "16 images, S3: # s of CPU, # requests",
        {".SIZES": [16], ".IMAGES_PER_TAR": 8},
        fixtures=["new_s3_client"],
        variant="cost",
    ),
    Case(
        f"pairs fit orders {ORDERS} --images 1 --grid 6", "| lime | 1 | # | # | # |", variant="fit"
    ),
    Case(f"pairs exact {ORDERS} --images 1", "| FBII | # |", variant="exact"),
    Case(
        "paper_protocols chefer tis",
        "TiS, deletion, zero: # against #, and all points within 0.00#",
        {
            ".Authors": stand_ins.RecordedAuthors,
            "benchmarks.paper_protocols.ours.RECORD": Changed(lambda path: type(path)(path.name)),
        },
    ),
    Case(
        f"precisions out $tars {SMALL_MODEL} dataset.limit=2 players.grid=3 metrics=[regions]",
        "| regions | moxi_fast | insertion | 2 | #* | #",
    ),
    Case(
        "search_heatmaps $imagenette --guide $whole_run dataset.limit=2 players.grid=2 "
        f"label_check=skip tracking=disabled {NO_RAY}",
        "deletion, 3 images, exponent 5: #",
    ),
    # The papers
    Case(
        f"papers smdl_table1 --data $labelled_tars --only gradcam --images 1 {NO_RAY} "
        "model.preprocessing.input_size=[3,96,96]",
        "| Grad-CAM + SMDL | insertion AUC | 1 |",
        fixtures=["forked_processes"],
    ),
    Case(
        "faces $celeba --images 1 label_check=skip", "| MoXI against HSIC + SMDL | * | 1 |", FACES
    ),
    Case(
        "faces $celeba --like-paper --images 1 label_check=skip",
        "| Saliency + SMDL, shrunk to 7 x 7 | insertion AUC | 1 |",
        FACES | {"benchmarks.reproduction.smdl.FACE_BASELINES": keep_first(1)},
        variant="like_paper",
    ),
    # Audits and regression checks
    Case(
        f"findings dataset=$stamped_pets/images model=module {PETS} out=run {NO_RAY}",
        "# passes in all",
    ),
    Case(
        "edges $birds/images $birds/scenes out",
        "# of 1 models have an edge finding.",
        {
            ".SIDE": 32,
            ".N_TRAINED": 8,
            ".N_AUDITED": 24,
            ".N_BIRD_MODELS": 1,
            ".measure_search": extend_search(),
        },
    ),
    Case(
        "foregrounds cells $cells out",
        "all: # of 16 objects are hidden, and #%",
        {".measure_search": extend_search(), ".FindingsOptions": bind(budget=0)},
    ),
    Case(
        "night_panel $imagenette --model mobilenetv3_small_100 --side 64 --out out",
        "without labels: lost_class (harmful): regression, status 3",
        {".SOUND": ["16_bits"], ".HARMFUL": ["lost_class"]},
    ),
    Case(
        "repair watermark run $stamped_pets/images --font $font --unseen marked.tar "
        f"--model test_resnet --settings model.weights=$stamp_weights dataset.boxes=none {NO_RAY} "
        "model.preprocessing={input_size:[3,32,32],crop_pct:1.0} model.preprocessing=release",
        '"recovered": [',
        {".TARGETS": {"watermark": 0}},
        after=["watermark $labelled_tars/0.tar $font marked.tar --images 4 --marked 2"],
        fixtures=["forked_processes"],
    ),
    Case(
        "shortcuts --networks 1 --concepts 0 --images 90",
        "Shortcuts ranked first: # of 1.",
        {".train_network": bind(steps=30), ".measure_search": extend_search()},
    ),
    Case(
        f"verdict $birds/images $birds/scenes out --seeds 1 --groups 1 --settings {NO_RAY}",
        "mixture precision_at_10 #, recall #",
        BIRDS | {".N_PRINCIPAL_COMPONENTS": 4},
    ),
    Case(
        f"worst_group $birds/images $birds/scenes out --seeds 1 --settings {NO_RAY}",
        "repair, true groups | # [#, #] |",
        # The true boxes stand for those of the detector.
        BIRDS | {".measure_search": extend_search("dataset.boxes=out/bias-0.95-seed-1/audit.csv")},
    ),
    # Real data
    Case(
        AUDIT_ACTIONS,
        "| actions | 0 | * Audit / stress test / test split: climbing #%",
        REAL_DATA | ACTIONS,
    ),
    Case(
        "real_data.copies $clones $work --sets actions --tools ours",
        "| actions | ours | 0 of 0 | 4 |",
        REAL_COMMANDS | ACTIONS,
    ),
    Case(
        "real_data.evidence $clones $work --sets covid --seed 0 --images 2",
        "| covid | donors* | # of 2 |",
        REAL_COMMANDS | {".MODEL_SETTINGS": AT_32_PIXELS},
    ),
    Case(
        "real_data.label_errors $clones $work",
        "| lesions | 40 | #% | #% / #% |",
        REAL_DATA | {".find_label_issues": stand_ins.list_disagreements},
        mocked=["cleanlab.filter"],
    ),
    Case(
        "real_data.leak_correction $clones $work --splits 3",
        "| signs | # of # | # of #, mean error #",
        REAL_DATA,
    ),
    Case(
        "real_data.nulls $clones $work",
        "leaves with random labels, a give-away: # of 2",
        REAL_DATA
        | {
            ".N_RESAMPLES": 2,
            ".N_SHUFFLES": 2,
            # The leaves are divided only after 200 images of each class.
            "benchmarks.real_data.audits.SETS": Changed(lambda x: x | {"leaves": x["covid"]}),
        },
        after=["real_data $clones $work --sets malaria covid leaves --set findings.budget=0"],
    ),
    Case(
        "real_data.panel $clones $work --cases scenery",
        "| development | tench and parachute* | none | #%, #% | * |",
        REAL_COMMANDS,
    ),
    Case(
        f"real_data.repairs $clones $work --sets actions --draws 1 {FEW_TESTS}",
        "| actions 0 | field 0 | * | # [#, #] |",
        REAL_COMMANDS | ACTIONS | {".N_FIELD_IMAGES": 32},
    ),
    Case(
        "real_data.retraining $clones $work",
        "| 0 | counter-examples | #% | #% |",
        REAL_COMMANDS
        | ACTIONS
        | {".N_STEPS": 4, ".PREPARE": PREPARE, ".AUGMENT": v2.RandomHorizontalFlip()},
        after=[AUDIT_ACTIONS],
    ),
    # Speed and scale
    Case(
        "edit_loop $imagenette/images --images 1 --edits 1", "CPU time, after an edit: median # s"
    ),
    Case(
        "gpu $tars --model mobilenetv3_small_100 --job heatmaps --sides loop quantus --seconds 0",
        "quantus: # images per second",
        SMALL_GPU_BENCHMARK,
        fixtures=["quantus"],
        variant="peers",
    ),
    Case(
        "gpu $tars --model test_resnet --sides bare",
        "bare: # passes per second",
        SMALL_GPU_BENCHMARK,
        variant="bare",
    ),
    Case(
        "gpu $imagenette/images --model mobilenetv3_small_100 --job heatmaps --sides ours "
        f"--seconds 3 --set {NO_RAY} report=false",
        "ours: # images per second",
        variant="ours",
    ),
    Case("host_time $tars --images 1 3", ": # ms for an image"),
    Case("imputation $imagenette/images --images 1 --grid 2", "The AUCs differ by at most 0.00#."),
    Case(
        "large_audit out --images 4000",
        "[# s, # GB] the verdict and the report",
        {".measure_command": measure_fork},
    ),
    Case(
        "large_run $tars --images 4 8 --pixels 28 --kill",
        "ours-8-28px *(48, 48, 0)",
        CROPS | {".time_report": lambda page: float(page.stat().st_size)},  # It needs a browser.
    ),
    Case(
        "large_run $tars --images 8 8 --pixels 28 --table",
        "8 images, edit {'before': *'after': {'table_cpu_s': #",
        CROPS
        | {
            # The boxes of so few images lie in one corner, and would be refused.
            ".list_model_settings": Changed(lambda own: lambda x: [*own(x), "dataset.box_size=1"]),
            "benchmarks.scale.large_table.COMPUTED_IMAGES": 2,
            "benchmarks.scale.large_table.N_JOINED_PARTS": 2,
            "benchmarks.scale.large_table.measure_command": measure_fork,
        },
        variant="table",
    ),
    Case(
        "overhead $imagenette/images out --images 1 --jobs compare_methods explain",
        "explain, 1 images: # CPU s (imports #, model #",
    ),
    Case(
        f"repeated_run $tars {SMALL_MODEL} methods=[random_0] metrics=[regions] {NO_RAY}",
        "first # s, repeated # s",
        {".REPEATS": 1},
        fixtures=["forked_processes"],
    ),
    Case(
        "runtimes --model mobilenetv3_small_100 --batches 2 --threads 1 --rounds 1",
        "| ONNX Runtime fp32 | # |",
    ),
    Case(
        "runtimes --model vit_tiny_patch16_224 --batches 2 --threads 1 --rounds 1 --tokens 50",
        "| ONNX Runtime fp32 | # |",
        THIN_VIT,
        variant="tokens",
    ),
    Case(
        "startup --repeats 1",
        "audit # s, # CPU s",
        {".COMMANDS": Changed(lambda commands: {x: [*commands[x], NO_RAY] for x in commands})},
        fixtures=["forked_processes"],
    ),
    Case(
        "time_to_verdict $stamped_pets/images --images $stamped_pets/images "
        f"--model mobilenetv3_small_100 --set model=module {PETS} {NO_RAY}",
        "The verdict takes # times the time",
    ),
    Case(
        f"whole_job $tars --images 2 --model mobilenetv3_small_100 --set {NO_RAY}",
        "gradcam insertion: mean # (#), largest difference 0.00#",
        fixtures=["quantus"],
    ),
    Case(
        "whole_job.estimates $tars $rise_run --images 2 --points 4",
        "peer with 224 steps: # CPU s from 2 images",
        {".measure_command": measure_fork},
        fixtures=["quantus"],
    ),
    Case(
        "whole_moxi $tars --images 1",
        "deletion: moxi_fast loses # over the exact steps",
        THIN_VIT | {".STEP_STRIDE": 196, "benchmarks.speed.moxi.MatmulCeiling": bind(size=64)},
    ),
]
