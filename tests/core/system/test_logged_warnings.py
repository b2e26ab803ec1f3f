"""A command prints each warning once, and can repeat its own warnings below its result."""

import logging

from pixel_quorum.core.system.logged_warnings import (
    list_given_warnings,
    print_warnings,
    repeat_warnings,
)

logger = logging.getLogger("pixel_quorum.models")


def test_only_our_warnings_are_printed_once_and_repeated(capsys):
    with print_warnings():
        logger.warning("A %s is ignored.", "tensor")
        logger.warning("A tensor is ignored.")
        logger.error("A worker was replaced.")
        logging.getLogger("timm").warning("This is not ours.")
        print("the table")
        repeat_warnings()
    warning = "warning: A tensor is ignored."
    assert capsys.readouterr().out.splitlines() == [warning, "the table", warning]


def test_a_command_inside_another_has_its_own_warnings():
    with print_warnings():
        logger.warning("before")
        with print_warnings():
            logger.warning("inside")
            assert list_given_warnings() == ["inside"]
        logger.warning("after")
        assert list_given_warnings() == ["before", "after"]
    assert not list_given_warnings()
