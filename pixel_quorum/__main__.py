"""Run `python -m pixel_quorum <job> key=value ...`, which is the same as `pixel-quorum`."""

from pixel_quorum.jobs.__main__ import main

if __name__ == "__main__":
    main()
