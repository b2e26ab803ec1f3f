"""The parts on which the tests of all kinds of shortcuts are built.

Modules:
    work: The base classes of a step's work on a worker.
    editor: The interface through which later steps edit images with a known shortcut.
    paired_tests: Runs and corrects the tests that compare edited images with their controls.
    step_runner, budget: Let the workers compute one step, within a limit on forward passes.
"""
