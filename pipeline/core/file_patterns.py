"""The files that commands of all studies write into a run directory, as globs with braces."""

TABLE_SUFFIXES = "{txt,csv,md,tex}"
RECORD_FILES = (
    "config.yaml",
    "{command,dataset}.txt",
    "{progress,finished,reported,shards,suspects,decision}.json",
    "annotations.parquet",
    "scope/{earlier-samples,last,report,selections,outdated-*,requests-*,stamps-*}.json",
    "code/{trials,versions-*}.json",
)
"""What a command that computes rows records beside them."""
REPORT_FILES = ("report/index.html", "report/images/[0-9]*.js")
