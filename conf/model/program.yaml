# A .pt2 file of torch.export. Example: model=net.pt2
_target_: pixel_quorum.models.saved_program.SavedProgram
name: ???
