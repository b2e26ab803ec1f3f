"""A network that shares work between the rows of a batch computes the outputs of each row alone."""

import pytest
import timm
import torch
from torch import nn
from torch.utils.flop_counter import FlopCounterMode

from pixel_quorum.inference.acceleration import packed_convs
from pixel_quorum.inference.acceleration.shared_passes import SharingNetwork, share_passes
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.models.conv_fusion import FUSED_FLOP_FORMULAS

pytestmark = pytest.mark.usefixtures("one_thread")
HEIGHT, WIDTH, GRID = 70, 91, 7
N_PLAYERS = GRID**2
COALITIONS = {
    "curve": torch.ones(N_PLAYERS, N_PLAYERS).tril().bool()[20:32],
    "insertions": torch.eye(N_PLAYERS).bool()[::4],
    "removals": ~torch.eye(N_PLAYERS).bool()[::4],
    "more than 64": ~torch.eye(N_PLAYERS).bool().repeat(2, 1)[:65],
    "equal": torch.ones(4, N_PLAYERS).bool(),
    "random": torch.rand(16, N_PLAYERS, generator=torch.Generator().manual_seed(0)) < 0.5,
}


class Unusual(nn.Module):
    """It has uneven windows, negative maxima, a norm, a plain sum, and then a global mean."""

    def __init__(self):
        super().__init__()
        self.first = nn.Conv2d(3, 8, (5, 2), (2, 1), (1, 3))
        self.pool = nn.MaxPool2d((3, 2), 2, 1)
        self.norm = nn.BatchNorm2d(8)
        self.norm.running_mean.normal_()
        self.branch = nn.Sequential(nn.LeakyReLU(), nn.Conv2d(8, 8, 3, padding=1))
        self.last = nn.Conv2d(8, 4, 3, dilation=2)

    def forward(self, x):
        x = self.norm(self.pool(self.first(x)))
        x = x + self.branch(x)
        return self.last(x * x.mean((2, 3), keepdim=True)).flatten(1)


def draw_image(seed):
    return torch.randn(1, 3, HEIGHT, WIDTH, generator=torch.Generator().manual_seed(seed))


def mask(visible_CN, seed=0):
    visible_C1HW = visible_CN[:, PatchGrid(grid=GRID).cut(HEIGHT, WIDTH)][:, None]
    masked_BCHW = torch.where(visible_C1HW, draw_image(seed), 0)
    return masked_BCHW.contiguous(memory_format=torch.channels_last)


def build_and_pack(name):
    with torch.random.fork_rng(), pytest.MonkeyPatch.context() as patch:
        torch.manual_seed(0)
        patch.setattr(packed_convs, "MIN_CONV_WEIGHTS", 1)
        options = {"zero_init_last": False, "layers": (1, 1, 1, 1), "channels": (8, 8, 8, 8)}
        module = {
            "unusual": Unusual,
            "resnet": lambda: timm.create_model("resnet26", num_classes=0, **options),
            "efficientnet": lambda: timm.create_model("test_efficientnet", num_classes=0),
        }[name]().eval()
        return module, packed_convs.pack_convolutions(module, mask(COALITIONS["random"]))


@pytest.fixture(scope="module", params=["resnet", "unusual"])
def networks(request):
    return build_and_pack(request.param)


@torch.inference_mode()
def run_and_count(network, x_BCHW):
    with FlopCounterMode(display=False, custom_mapping=FUSED_FLOP_FORMULAS) as counter:
        return network(x_BCHW), counter.get_total_flops()


@pytest.mark.parametrize("kind", COALITIONS)
def test_the_rows_of_two_images_get_the_outputs_of_the_plain_network(networks, kind):
    module, packed = networks
    x_BCHW = torch.cat([mask(COALITIONS[kind]), mask(COALITIONS[kind][:2], seed=1)])
    with torch.inference_mode():
        expected_BD, features_BD = module(x_BCHW), SharingNetwork(packed)(x_BCHW)
    torch.testing.assert_close(features_BD, expected_BD, rtol=0, atol=1e-5 * expected_BD.max())


@pytest.mark.parametrize("kind", ["curve", "insertions", "removals"])
def test_curves_and_search_steps_cost_less_than_half(networks, kind):
    module, packed = networks
    (_, plain_flops), (_, flops) = (
        run_and_count(network, mask(COALITIONS[kind]))
        for network in (module, SharingNetwork(packed))
    )
    assert flops < plain_flops / 2


def test_a_few_points_of_a_curve_are_computed_plainly(networks):
    _, packed = networks
    x_BCHW = mask(torch.ones(N_PLAYERS, N_PLAYERS).tril().bool()[::7])
    assert run_and_count(SharingNetwork(packed), x_BCHW)[1] == run_and_count(packed, x_BCHW)[1]


def test_a_change_of_one_channel_of_one_pixel_is_seen(networks):
    module, packed = networks
    x_BCHW = mask(COALITIONS["equal"])
    x_BCHW[1, 2, -1, -1] += 1000
    with torch.inference_mode():
        expected_BD, features_BD = module(x_BCHW), SharingNetwork(packed)(x_BCHW)
    torch.testing.assert_close(features_BD, expected_BD, rtol=0, atol=1e-5 * expected_BD.max())
    assert not torch.allclose(features_BD[0], features_BD[1])


@pytest.mark.parametrize(("name", "expected"), [("resnet", True), ("efficientnet", False)])
def test_only_a_network_with_enough_local_layers_shares_its_passes(name, expected):
    _, packed = build_and_pack(name)
    assert (share_passes(packed, draw_image(0)) is not None) == expected
