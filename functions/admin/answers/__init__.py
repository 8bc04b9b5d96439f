"""The types of the functions' answers. They are JSON, and the command `regrow` reads them.

Times are ISO 8601 strings. A field that is `dict[str, Any]` is only for `-o json`.
"""
