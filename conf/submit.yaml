# pixel-quorum submit submit=ray --follow -- pixel-quorum run dataset=imagenet ...
defaults:
  - submit_schema
  - submit: local
  - _self_

command: []  # The command to run. It is usually written after -- on the command line.
action: submit  # submit | dry_run (print what would be sent) | status (of one job, or of all your jobs if none is named) | stop
id: null  # The ID of the submission. null derives it from the command, its settings and the code.
again: false  # If true, a job that has already succeeded is submitted again.
wait: true  # If true, wait until the job ends and exit with its exit status.
follow: false  # If true, print the job's output while it runs.
poll_s: 2  # The seconds between the first queries of the job's state. The pause then grows to a minute.
