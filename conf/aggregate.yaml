# pixel-quorum aggregate out=runs/mine
defaults:
  - aggregate_schema
  - tracking: offline
  - _self_

out: ???  # The run directory of `audit`, `run` or `undesirable`.
join: []  # Run directories of `run` whose rows are first copied into out, as paths, URLs or globs: 'join=[runs/part-*,s3://lab/baselines]'
rows: current  # The stored rows to use: current (all models and settings, without images that were removed or have changed) | last (those of the last command) | all
subset: all  # The images to include: all | correct (prediction equals label) | wrong | <attribute>:<value>
label_check: stop  # What happens if subset needs labels that do not fit the model: stop | warn | skip (do not check)
quantity: value  # The column to compare methods by: value (the metric's result) | auc_probability | auc_top1 | auc_normalised
against: null  # The method against which the others' wins and losses are shown. null uses the best method.
margin: 0.0  # The largest difference at which two methods count as equally good, in units of the quantity.
cluster: null  # An attribute shared by images that are not independent: label | any column | json.<field> | key:<separator>. null goes by dataset.identity and by the copies that an audit has found.
by: null  # Compare the methods within groups of images: class_name | confidence | correct | object_share | any column of scores.parquet | key:<separator>
grid: 101  # The number of points of each mean curve.
resamples: 2000  # The number of bootstrap resamples.
confidence: 0.95  # The confidence level of all intervals and comparisons.
seed: 0  # The seed of the bootstrap.
gallery: 24  # The number of images in the report's gallery.
display_names: {}  # The names of methods in the report, figures and tables for papers, as in display_names.moxi_fast=Ours. The run directory remembers them.
table:  # A table in your own layout. The command then writes only that table, and later commands renew it.
  name: null  # The name of its files in <out>/tables/custom.
  rows: [method]  # The axes of the rows: method | model | metric | objective | subset | target | dataset | any setting, such as players.grid
  columns: [metric, objective]  # The axes of the columns, beginning with the outermost heading.
  select: {}  # The values of an axis that are shown, in their order, as in 'table.select.metric=[imputed,passes,seconds]'
  names: {}  # The text for a value or an axis, as in table.names.resnet18=ResNet-18
shards: null  # The new location of the run's images. null means that they have not moved.
plugins: []  # Your packages whose classes the settings may name, as in plugins=[mypkg].
lock:
  wait_s: 600  # Seconds that a join waits for another command that is writing to out. 0 fails at once.
