"""The user's own functions and classes: what they consist of, and how they reach the workers."""

from .description import describe_code
from .functions import UserFunction, build_function_settings, is_reference, store_function

__all__ = [
    "UserFunction",
    "build_function_settings",
    "describe_code",
    "is_reference",
    "store_function",
]
