# pixel-quorum findings out=runs/mine
defaults:
  - findings_schema
  - _self_

out: ???  # a run directory with rows of jobs.evaluate
method: null  # whose orders say what decisions rest on; null: the run's best search
images: 24  # of each group that are tried, at most
groups: 10000  # that are tried, the largest first
confidence: 0.95  # of intervals
boxes:  # which share of the evidence lies outside the objects, of samples that say where these are
  field: boxes  # field of the sample's json; null: do not look
  form: xyxy  # xyxy: left, top, right, bottom | xywh
to: null  # folder for the images that rest on findings: a table, and a data set of FiftyOne
retry: none  # failed: rows that failed before are computed again
plugins: []  # packages whose classes the rows' files may name: plugins=[mypkg]
