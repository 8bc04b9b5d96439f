"""The drill `ecr`: the kubelet pulls a listed repository, and no other."""

from __future__ import annotations

from lab.building import image
from lab.cluster import description_file
from lab.drills.existing_clusters.install import ExistingDrill
from lab.drills.helpers import cluster_file
from lab.network.plan import AWS_ENDPOINT

# A world has neither DNS nor TLS, so containerd must be told where the registry is.
_FIND_THE_REGISTRY = """mkdir -p /etc/containerd/certs.d/{host}
echo 'server = "http://{address}"' > /etc/containerd/certs.d/{host}/hosts.toml
cat >> /etc/containerd/config.toml << END
[plugins.'io.containerd.cri.v1.images'.registry]
config_path = "/etc/containerd/certs.d"
END
systemctl restart containerd
"""


def pull_from_ecr(drill: ExistingDrill) -> None:
    # These import moto, which would delay each command of the lab by seconds.
    from lab.cloud import registry
    from lab.cloud.extension import ACCOUNT, REGION

    cluster = drill.cluster
    script = _FIND_THE_REGISTRY.format(host=registry.HOST, address=AWS_ENDPOINT)
    description_file(cluster).with_name("registry.sh").write_text(script)
    cluster_file.create(
        drill,
        f'ecr = ["arn:aws:ecr:{REGION}:{ACCOUNT}:repository/shop/*"]',
        'workers.worker.before_join = "registry.sh"',
    )
    for team in ("shop", "shopping"):
        archive = cluster.world.place.storage / registry.FOLDER / team / "app.tar"
        archive.parent.mkdir(parents=True)
        name = f"{registry.HOST}/{team}/app:1"
        image.write_image(archive, {team: cluster.programs / "pause"}, [name], Cmd=[f"/{team}"])
        cluster_file.run_pod(cluster, team, name)
    drill.check("a pod runs a listed image", lambda: cluster_file.runs(cluster, "shop"))
    drill.check(
        "ECR refuses another repository",
        lambda: "403 FORBIDDEN" in str(cluster_file.read(cluster, "pod", "shopping")["status"]),
    )
    cluster_file.change(drill, "shop/*", "shop*")
    drill.check(
        "once that is listed too, the same machine pulls it",
        lambda: cluster_file.runs(cluster, "shopping"),
    )
