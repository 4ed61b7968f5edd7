-- A push of many large files has an entry for each, and each entry looks for the earlier pushes of its file.
CREATE INDEX push_paths ON push (paths, overwritten_by) WHERE tracked;
