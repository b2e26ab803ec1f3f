"""Harmonic filling: set every hidden pixel to the weighted mean of its neighbours.

The hidden pixels x solve (D - S) x = b. S is the convolution with [1, 2, 1] along both axes, D is
the sum of its weights over the pixels that exist, and b is S of the visible pixels. The solver is
full multigrid, which mostly suffices for patches. Conjugate gradients continue where it does not,
with a V-cycle as the preconditioner (Tatebe 1993).

A coarse cell joins 2 x 2 cells, and is hidden if any of them is. Each cell also has a *leak*, which
is its total weight towards visible pixels. The leaks tell a coarse grid about visible pixels that
are far smaller than its cells, so the solver suits any mask.

All grids are padded, (B, C, h + 2, w + 2) with h and w rounded up to even numbers. A solution is
zero outside the hidden cells. Residuals and leaks are finite there, but have no meaning.
"""

from collections.abc import Callable

import torch
from torch import Tensor
from torch.nn.functional import pad

RELATIVE_TOLERANCE = 1e-2
"""A channel is finished when a cycle's coarse correction is below this share of the range of
values. The error that remains after that correction is several times smaller. Masks that need
conjugate gradients converge more slowly, so they get a third of this tolerance."""
MAX_ITERATIONS = 3
"""The limit of conjugate gradients. Each iteration divides the error by four or more."""
MAX_DIRECT_CELLS = 256
"""A coarse grid with at most this many cells is solved exactly."""
COARSENING_RESISTANCE = 1 / 24
"""If all four parts of a coarse cell are hidden, its centre is further from the visible pixels than
theirs, which puts a resistance in series with its leak. The exact value is 1/16 beside a straight
edge, and about 1/36 around a single pixel. With two hidden parts, it is nearer by as much."""
MIN_FUSED_VALUES = 1_000_000
"""For a smaller tensor, calling compiled code costs the host more than it saves the device."""
VALUES_PER_THREAD = 500_000
"""A CPU solves this many values together, so that they stay in its cache."""

type FusedStencil = Callable[[Tensor, int], Tensor]
"""A compiled form of `convolve_padded`."""


def fill_harmonically(
    x_BCHW: Tensor,
    hidden_BHW: Tensor,
    span: float = 1.0,
    *,
    imitates_gpu: bool = False,
    fused_stencil: FusedStencil | None = None,
) -> Tensor:
    """Replace the hidden pixels of each image with a smooth interpolation of its visible pixels.

    The four direct neighbours of a pixel have the weight 1/6, and the diagonal neighbours 1/12. The
    result for an image does not depend on the other images in the batch.

    The images must be float32. `span` is the range of their values, and the largest error of a
    pixel is typically 1/2000 of it. Only in thin strips does it exceed a grey level, 1/255. An
    image without any visible pixel becomes zero. `imitates_gpu` is that of `Model`.

    The host waits for a GPU to tell which images need conjugate gradients. Running them for all
    images would more than double the time.
    """
    n_together = len(x_BCHW)
    if x_BCHW.is_cpu and not imitates_gpu:
        n_together = max(1, VALUES_PER_THREAD * torch.get_num_threads() // x_BCHW[0].numel())
    filled_BCHW = x_BCHW.new_empty(x_BCHW.shape)
    groups = (tensor.split(n_together) for tensor in (x_BCHW, hidden_BHW[:, None], filled_BCHW))
    for images, hidden, filled in zip(*groups, strict=True):
        _solve(images, hidden, RELATIVE_TOLERANCE * span, fused_stencil, out=filled)
    return filled_BCHW


def _solve(
    x_BCHW: Tensor,
    hidden_B1HW: Tensor,
    tolerance: float,
    fused_stencil: FusedStencil | None,
    out: Tensor | None = None,
) -> Tensor:
    """Return the images with their hidden pixels filled."""
    visible = (~hidden_B1HW).float()
    filled_BCHW = torch.mul(x_BCHW, visible, out=out)
    # Without a visible pixel, the system would be singular.
    unknown = visible.amax((2, 3), keepdim=True) - visible
    leak = _unpad(Stencil(_pad(visible), fused_stencil).apply(), visible)
    grid = Grid(unknown, leak, x_BCHW.shape[1], fused_stencil)
    grid.set_visible_values(filled_BCHW)
    grid.estimate()
    # Around a few visible pixels, the first correction says too little about the error.
    is_uneven = grid.n_hidden_parts.fmod(4).any((2, 3), keepdim=True)
    is_active = is_uneven | (grid.measure_correction() > tolerance)
    active_rows = is_active.flatten(1).any(1).nonzero()[:, 0]
    is_majority = 2 * len(active_rows) > len(x_BCHW)
    if is_majority:
        _refine(grid, is_active, tolerance)
    filled_BCHW += grid.x_cells
    if len(active_rows) and not is_majority:  # Solving a few rows anew is cheaper.
        filled_BCHW[active_rows] = _solve(
            x_BCHW[active_rows], hidden_B1HW[active_rows], tolerance, fused_stencil
        )
    return filled_BCHW


def _refine(grid: Grid, is_active: Tensor, tolerance: float) -> None:
    """Improve the estimate of the hidden pixels in place, by conjugate gradients.

    `is_active` (B, C, 1, 1) marks the unfinished channels. A finished channel takes steps of zero,
    so its result does not depend on the other channels.
    """
    solution, residual, direction = grid.x.clone(), grid.b, grid.x
    residual += grid.compute_imbalance()
    previous = None
    for _ in range(MAX_ITERATIONS):
        grid.precondition()
        slope = _dot(residual, direction)
        if previous is not None:
            direction.addcmul_(previous[0], slope / previous[1])
        residual_change = grid.compute_imbalance()
        curvature = -_dot(residual_change, direction)
        length = torch.where(is_active, slope / curvature.clamp(min=1e-30), 0)
        solution.addcmul_(direction, length)
        is_active &= grid.measure_correction() > tolerance / 3
        if not is_active.any():
            break
        residual.addcmul_(residual_change, length)
        previous = direction.clone(), slope.clamp(min=1e-30)
    grid.x.copy_(solution)


def convolve_padded(values_V: Tensor, width: int) -> Tensor:
    """Apply S to flattened padded grids. Once it is compiled, this reads each value only once."""
    n_inner = len(values_V) - 2 * (width + 1)

    def sum_line(start: int) -> Tensor:
        left, middle, right = (values_V.narrow(0, start + shift, n_inner) for shift in range(3))
        return left + 2 * middle + right

    return pad(sum_line(0) + 2 * sum_line(width) + sum_line(2 * width), (width + 1, width + 1))


class Stencil:
    """The convolution S of one padded tensor, whose values may change between calls.

    Without a compiler, four sums of shifted views are fastest, and neither TF32 nor autocast rounds
    them. The views are made once, because making them costs more than a sum on a small grid.
    """

    def __init__(self, padded: Tensor, fused: FusedStencil | None):
        self._padded = padded
        self._fused = fused if padded.numel() >= MIN_FUSED_VALUES else None
        if self._fused is not None:
            return
        width = padded.shape[3]
        self._result = torch.empty_like(padded)
        source, result = padded.flatten(2), self._result.flatten(2)
        result[..., : width + 1].zero_()  # No sum writes here.
        scratch = torch.empty_like(source)
        inner = result[..., width + 1 : -width - 1]
        targets = (scratch[..., 1:], result[..., width + 1 :], scratch[..., width + 2 :], inner)
        self._sums = []
        for shift, target in zip((1, width, 1, width), targets, strict=True):
            self._sums.append((source[..., :-shift], source[..., shift:], target))
            source = target

    def apply(self) -> Tensor:
        """Return the convolution of the current values. The next call overwrites it."""
        if self._fused is not None:
            # Compiled code would also specialise on the tensor that a view belongs to.
            values_V = self._padded.flatten().detach()
            return self._fused(values_V, self._padded.shape[3]).view_as(self._padded)
        for first, second, target in self._sums:
            torch.add(first, second, out=target)
        return self._result


class Grid:
    """The linear system at one resolution, with a link to the next coarser grid.

    Attributes:
        x: The solution, padded. The methods change it in place.
        b: The right side, padded.
        x_cells: A view of `x` without the padding.
        b_cells: A view of `b` without the padding.
        n_hidden_parts: The number of hidden cells within each coarse cell, from 0 to 4.
    """

    def __init__(
        self,
        hidden_B1HW: Tensor,
        leak_B1HW: Tensor,
        n_channels: int,
        fused_stencil: FusedStencil | None,
    ):
        hidden, leak = _pad(hidden_B1HW), _pad(leak_B1HW)
        self.x, self.b = hidden.new_zeros(2, len(hidden), n_channels, *hidden.shape[2:])
        self.x_cells, self.b_cells = (_unpad(x, hidden_B1HW) for x in (self.x, self.b))
        self._stencil = Stencil(self.x, fused_stencil)
        self._diagonal = Stencil(hidden, fused_stencil).apply().add_(leak)
        self._inverse_diagonal = hidden / self._diagonal.clamp(min=1)
        self._x_pairs, self._hidden_pairs = _pair_rows(self.x), _pair_rows(hidden)
        # Coarsening a single row or column halves its stiffness, so the other terms are doubled.
        is_line = 1 in hidden_B1HW.shape[2:]
        self._row_weights = (2 * self._hidden_pairs if is_line else self._hidden_pairs).unbind(3)
        self.n_hidden_parts, coarse_leak = self._restrict(hidden), self._restrict(leak)
        resistance = COARSENING_RESISTANCE * (self.n_hidden_parts - 3)
        self._leak_share = (1 + resistance * coarse_leak).clamp_(min=0.5).reciprocal_()
        coarse_system = (self.n_hidden_parts.sign(), coarse_leak * self._leak_share, n_channels)
        if self.n_hidden_parts[0].numel() <= MAX_DIRECT_CELLS:
            self._coarser = DirectGrid(*coarse_system)
        else:
            self._coarser = Grid(*coarse_system, fused_stencil)

    def set_visible_values(self, values_BCHW: Tensor) -> None:
        """Set the linear system's right-hand side from images whose hidden pixels are zero."""
        self.x_cells.copy_(values_BCHW)
        self.b.copy_(self._stencil.apply())
        self.x.zero_()

    def estimate(self) -> None:
        """Solve by full multigrid, which is a V-cycle from the coarser grid's estimate."""
        self._restrict(self.b, out=self._coarser.b_cells).mul_(self._leak_share)
        self._coarser.estimate()
        self._add_coarse_solution()
        scaled_b = self._inverse_diagonal * self.b
        self._run_cycle(scaled_b, first_sweeps=4)

    def precondition(self) -> None:
        """Solve roughly by a V-cycle from zero, which is a symmetric linear map of `b`."""
        scaled_b = self._inverse_diagonal * self.b
        self.x.copy_(scaled_b)  # This is the first of two sweeps.
        self._run_cycle(scaled_b, first_sweeps=1)

    def compute_imbalance(self) -> Tensor:
        """Return (S - D) x. The next call of a method overwrites it."""
        return self._stencil.apply().addcmul_(self._diagonal, self.x, value=-1)

    def measure_correction(self) -> Tensor:
        """Return the largest coarse correction of the last cycle, (B, C, 1, 1)."""
        return self._coarser.x_cells.abs().amax((2, 3), keepdim=True)

    def _run_cycle(self, scaled_b: Tensor, first_sweeps: int) -> None:
        """Make Jacobi sweeps, correct the smooth error on the coarser grid, and sweep twice."""
        self._sweep(scaled_b, first_sweeps)
        self._restrict(self.compute_imbalance().add_(self.b), out=self._coarser.b_cells)
        self._coarser.precondition()
        self._add_coarse_solution()
        self._sweep(scaled_b, 2)

    def _sweep(self, scaled_b: Tensor, count: int) -> None:
        for _ in range(count):
            torch.addcmul(scaled_b, self._inverse_diagonal, self._stencil.apply(), out=self.x)

    def _restrict(self, padded: Tensor, out: Tensor | None = None) -> Tensor:
        """Sum the values of the hidden cells within each coarse cell. The result is not padded."""
        upper, lower = _pair_rows(padded).unbind(3)
        sums = (upper * self._row_weights[0]).addcmul_(lower, self._row_weights[1])
        return torch.add(sums[..., ::2], sums[..., 1::2], out=out)

    def _add_coarse_solution(self) -> None:
        """Add the value of each coarse cell to its hidden cells."""
        coarse = self._coarser.x_cells[:, :, :, None]
        self._x_pairs.addcmul_(self._hidden_pairs, torch.stack((coarse, coarse), 5).flatten(4))


class DirectGrid:
    """The coarsest grid, which is solved by a Cholesky factorisation. P counts its cells."""

    def __init__(self, hidden_B1HW: Tensor, leak_B1HW: Tensor, n_channels: int):
        n_images, _, height, width = hidden_B1HW.shape
        n_cells = height * width
        # Spare cells align all matrices alike. Otherwise, LAPACK rounds by the batch position.
        spare = (0, -n_cells % 16)
        hidden_B1P, leak_B1P = (pad(x.flatten(2), spare) for x in (hidden_B1HW, leak_B1HW))
        self._x_BCP, self._b_BCP = leak_B1P.new_zeros(2, n_images, n_channels, leak_B1P.shape[2])
        self.x_cells, self.b_cells = (
            x[..., :n_cells].unflatten(2, (height, width)) for x in (self._x_BCP, self._b_BCP)
        )
        bands = (_build_band(side, leak_B1P.device) for side in (height, width))
        matrix_BPP = (pad(torch.kron(*bands), 2 * spare) * hidden_B1P).mul_(-hidden_B1P.mT)
        # Ones on the diagonal of the visible cells keep the matrices invertible.
        diagonal_BP = (leak_B1P + (1 - hidden_B1P))[:, 0] - matrix_BPP.sum(2)
        matrix_BPP.diagonal(dim1=1, dim2=2).add_(diagonal_BP)
        # Unlike `cholesky` and `inv`, this does not wait for a GPU to check the result.
        self._lower_BPP = torch.linalg.cholesky_ex(matrix_BPP).L

    def estimate(self) -> None:
        """Solve exactly."""
        half_BPC = torch.linalg.solve_triangular(self._lower_BPP, self._b_BCP.mT, upper=False)
        x_BPC = torch.linalg.solve_triangular(self._lower_BPP.mT, half_BPC, upper=True)
        self._x_BCP.copy_(x_BPC.mT)

    precondition = estimate


def _build_band(side: int, device: torch.device) -> Tensor:
    """Return the (side, side) matrix that convolves one image axis with [1, 2, 1]."""
    positions = torch.arange(side, dtype=torch.float32, device=device)
    return (2 - (positions[:, None] - positions).abs()).clamp(min=0)


def _pad(values: Tensor) -> Tensor:
    height, width = values.shape[2:]
    return pad(values, (1, 1 + width % 2, 1, 1 + height % 2)).contiguous()


def _unpad(padded: Tensor, like: Tensor) -> Tensor:
    return padded[..., 1 : like.shape[2] + 1, 1 : like.shape[3] + 1]


def _pair_rows(padded: Tensor) -> Tensor:
    """Return a view (B, C, h / 2, 2, w) of the interior."""
    return padded[..., 1:-1, 1:-1].unflatten(2, (-1, 2))


def _dot(first: Tensor, second: Tensor) -> Tensor:
    """Return the dot product of each image's channels, (B, C, 1, 1)."""
    # Threads would split a single long sum, and its rounding would depend on the batch.
    return (first * second).sum(3, keepdim=True).sum(2, keepdim=True)
