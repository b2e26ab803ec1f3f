# Join a running Ray cluster. Inside `ray job submit`, auto finds it. Elsewhere, use ray://host:10001.
defaults: [local, _self_]
address: auto
