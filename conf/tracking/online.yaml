# Log to W&B while the run works. This needs a login (`wandb login` or WANDB_API_KEY).
defaults: [offline, _self_]
mode: online
