"""The questions of docs/contributing/design/real-account.md that a trial answers, by their ids."""

from __future__ import annotations

from dataclasses import dataclass, field

QUESTIONS = {
    "images": "Does the image build from the package sources, and do its machines join?",
    "prices": "Does the price list have each product?",
    "tunnel": "Does the tunnel of `regrow connect` work with these credentials?",
    "flannel": "Do the security groups carry flannel's packets between machines?",
    "network-policy": "Does the add-on of `regrow init` enforce a NetworkPolicy on AWS's kernel?",
    "console": "Does EC2's console show a boot by the time that the machine is in service?",
    "status-checks": "Do EC2's status checks notice a network interface that is down?",
    "termination": "Does Auto Scaling accept the report of an instance that EC2 has terminated?",
    "requests": "Do requests to the pods of a silent host fail for at most 15 seconds?",
    "successor": "Is the successor launched while a hook holds an interrupted Spot instance?",
    "issuer": "Does STS accept the cluster's issuer?",
    "ebs": "Does an EBS volume mount?",
    "shift": "Does a zonal shift of a group apply within two minutes?",
    "refresh-rights": "May the functions start an instance refresh?",
    "refresh-cancel": "Does a cancelled instance refresh end no further worker?",
    "held-start": "Does a stopped instance start while its terminate hook holds it?",
    "backup-tags": "Do the tags of backups let the chosen machine read them in time?",
    "deregistration": "Does a Network Load Balancer stop new connections within ten seconds?",
    "removal": "Does the trial's function remove everything with its own role?",
}


@dataclass
class Answers:
    _given: dict[str, tuple[bool, str]] = field(default_factory=dict)

    def give(self, question: str, is_yes: bool, evidence: str = "") -> None:
        if question not in QUESTIONS:
            raise KeyError(question)
        self._given[question] = (is_yes, evidence)

    def has(self, question: str) -> bool:
        return question in self._given

    def to_data(self) -> list[dict[str, str]]:
        rows = []
        for name, question in QUESTIONS.items():
            is_yes, evidence = self._given.get(name, (None, ""))
            answer = {True: "yes", False: "no", None: "not tried"}[is_yes]
            rows.append({"id": name, "question": question, "answer": answer, "seen": evidence})
        return rows
