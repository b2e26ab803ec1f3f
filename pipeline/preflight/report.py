"""The result of the checks that run before an evaluation."""

from dataclasses import dataclass, field


@dataclass(kw_only=True)
class CheckReport:
    """The facts, tables and warnings that the checks have collected.

    Attributes:
        facts: Short descriptions of the model and the images, by topic.
        tables: Tables that are already formatted as text.
        warnings: One line for each probable mistake.
    """

    facts: dict[str, str] = field(default_factory=dict)
    tables: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def format_text(self) -> str:
        """Return the facts, then the tables, then the warnings, as text for a terminal."""
        width = max(map(len, self.facts))
        facts = "\n".join(f"{topic.ljust(width)}  {fact}" for topic, fact in self.facts.items())
        warnings = "\n".join(f"warning: {warning}" for warning in self.warnings)
        return "\n\n".join(filter(None, [facts, *self.tables, warnings]))
