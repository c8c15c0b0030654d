# Written by diloco.Coordinator at every start. Edits are lost.
