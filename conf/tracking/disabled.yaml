# Log to no experiment tracker.
defaults: [offline, _self_]
mode: disabled
