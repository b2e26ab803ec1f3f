"""Read archives that are not plain WebDataset tars.

A compressed tar, a zip, a file on a server without range requests and the output of a `pipe:`
command cannot be read by byte range. Each is streamed once into a plain tar in the local cache
(`cache`), which is then read like any other shard. An archive of any kind may hold a folder of
images instead of WebDataset samples (`archived_folder`).

Terms:
    source: The path, URL or `pipe:` command that the user has given.
    copy: The plain tar in the cache that has the members of a source.
"""
