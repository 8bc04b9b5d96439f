"""Write an alert so that a chat shows it as it is: without mentions, hidden links or formatting.

Slack reads every mention and link between `<` and `>`, and shows the three entities as their
characters (Slack API, "Formatting text for app surfaces"). Other markup has no escape there, but
has no effect in code. Code also keeps a command as it is, so that the reader can copy it.
"""

from __future__ import annotations

import html
import re

from functions.domain.objects.printable import printable, printable_lines

_MARKUP = re.compile(
    r"""
    [@*~] | \|\|                # a mention in Amazon Q, Mattermost or Discord; bold, struck, hidden
    | (?<![A-Za-z0-9])_         # italic, but not as in REGROW_MODE
    | \][(:] | :// | www\.      # a link
    | :[\w+-]+:(?!\d)           # an emoji, but not a time of day
    | ^\ *[\#>] | \\            # a heading, a quotation, an escape of Markdown
    | ``| '[^'`\n]*+`[^'\n]*+'  # a code block, or a backtick in a quoted word of a command
    """,
    re.VERBOSE | re.MULTILINE,
)


def chat_title(subject: str) -> str:
    title = printable(subject)
    if _MARKUP.search(title):
        title = "`" + title.replace("`", "'") + "`"
    return without_brackets(title)


def chat_text(text: str) -> str:
    """Return the lines for a chat, as a code block if anything in them could be markup."""
    text = printable_lines(text)
    if _MARKUP.search(text):
        # Two backticks end code in Discord, and three in all chats. A zero-width space parts them.
        inside = re.sub("`(?=`)", "`\u200b", text)
        text = f"```\n{inside}\n```"
    return without_brackets(text)


def without_brackets(text: str) -> str:
    return html.escape(text, quote=False)


def first_lines(text: str, length: int) -> str:
    """Shorten a text by whole lines, because a command must not lose its end."""
    if len(text) <= length:
        return text
    beginning = text[:length]
    kept = beginning.rpartition("\n")[0] or beginning
    return f"{kept}\n…"
