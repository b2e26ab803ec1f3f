"""Open ONNX Runtime sessions that use one thread, send no telemetry and print no warnings."""

import os
from functools import cache
from pathlib import Path
from types import ModuleType
from typing import Any

TELEMETRY_VARIABLE = "ORT_DISABLE_TELEMETRY"
LOG_ONLY_FATAL_ERRORS = 4
"""ONNX Runtime's log level. Every other error is also raised as an exception."""


@cache
def import_onnx_runtime() -> ModuleType:
    """Import ONNX Runtime with its telemetry switched off, unless the user has set the variable.

    The library reads the variable once, while it is imported. Call this function before anything
    else imports it.

    Returns:
        The module `onnxruntime`.
    """
    was_set = TELEMETRY_VARIABLE in os.environ
    os.environ.setdefault(TELEMETRY_VARIABLE, "1")
    try:
        import onnxruntime
    finally:
        if not was_set:
            del os.environ[TELEMETRY_VARIABLE]
    return onnxruntime


def open_session(model: Path | bytes, *, avoid_saturation: bool = False) -> Any:
    """Load an ONNX model for the CPU.

    A call of the session runs on the calling thread alone, so no thread spins while it waits, and
    the results cannot depend on a number of threads. Several threads may call it at once.

    Args:
        model: The path or the content of an ONNX file.
        avoid_saturation: Whether to use slow int8 kernels that are exact on every x86 CPU.

    Returns:
        The `onnxruntime.InferenceSession`.
    """
    onnxruntime = import_onnx_runtime()
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = 1
    options.log_severity_level = LOG_ONLY_FATAL_ERRORS
    # Freed activations go back to malloc, where PyTorch can reuse them.
    options.enable_cpu_mem_arena = False
    options.add_session_config_entry("session.x64quantprecision", str(int(avoid_saturation)))
    return onnxruntime.InferenceSession(model, options, providers=["CPUExecutionProvider"])
