"""The words with which concepts and contexts are named, besides the names of the classes."""

SURROUNDINGS = (
    *("sky", "clouds", "the sea", "water", "a lake", "a river", "a beach", "sand", "a desert"),
    *("snow", "ice", "mountains", "rocks", "a forest", "trees", "branches", "leaves", "bushes"),
    *("grass", "a field", "a garden", "flowers", "soil", "gravel", "wood", "darkness", "a sunset"),
    *("an underwater scene", "a road", "a street", "pavement", "buildings", "a roof", "a wall"),
    *("bricks", "a fence", "a cage", "a net", "a window", "a door", "a room", "a kitchen"),
    *("a workshop", "a shop", "a stage", "a stadium", "a floor", "a carpet", "tiles", "a table"),
    *("a sofa", "a bed", "shelves", "fabric", "paper", "metal", "glass", "a white background"),
    *("a black background", "a blurred background", "a shadow", "lights"),
)
"""What may lie around an object. "A reflection" is left out, because an object is painted over with
the mirror image of its surroundings."""

THINGS = (
    *("a person", "a crowd", "a face", "hair", "hands", "legs", "clothes", "a hat", "glasses"),
    *("an animal's head", "eyes", "a beak", "wings", "feathers", "fur", "a tail", "paws"),
    *("a car", "wheels", "a boat", "a machine", "tools", "buttons", "cables", "ropes", "a pole"),
    *("a box", "a plate", "food", "a toy", "a screen", "text", "a logo", "a sign", "a ruler"),
    *("a frame", "stripes", "dots"),
)
"""Parts of objects, and things that come with them."""
