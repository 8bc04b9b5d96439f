"""`regrow --help` says what each command does."""

from click.testing import CliRunner

from regrow.cli import main


def test_the_help_lists_every_command_with_its_whole_summary():
    _, _, commands = CliRunner().invoke(main, ["--help"]).output.partition("Commands:")
    assert main.commands.keys() <= set(commands.split())
    assert "..." not in commands
