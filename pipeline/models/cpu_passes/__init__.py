"""Make passes without gradients faster on a CPU, with fused, packed and shared layers."""
