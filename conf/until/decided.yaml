# Compute images in random order, and stop once it is decided whether one method beats another.
defaults: [never, _self_]
method: ???
against: ???
