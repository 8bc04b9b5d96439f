"""The types of the functions' answers. They are JSON, and the command `regrow` reads them.

Times are ISO 8601 strings. A field that is `dict[str, Any]` is only for `-o json`.
docs/reference/json.md shows the comment above a field as its meaning. If that begins with
"Stable.", programs may rely on the field.
"""
