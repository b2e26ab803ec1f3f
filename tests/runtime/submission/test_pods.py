"""The settings of pods, and the manifests that are refused because they cannot work."""

import re
from dataclasses import replace

import pytest
import yaml

from pixel_quorum.errors import UsageError
from pixel_quorum.jobs.submit import compose_job
from tests.support.commands import run_job_inline
from tests.support.submissions import JOB, build_preset_backend, list_pod_templates

COMPLETE = ("submit.image=registry.example/image:1", "submit.claim=shared")
RUN = "run /data/x.tar out=/data/run"


@pytest.mark.parametrize(
    ("command", "culprits"),
    [
        (
            "reevaluate baseline=main model.weights=latest.pth out=/data/night",
            "baselines=baselines, model.weights=latest.pth",
        ),
        ("reevaluate baseline=runs/v1 shards=tars out=/data/n", "baseline=runs/v1, shards=tars"),
        ("run /database/x.tar out=/data/run", "dataset.shards=/database/x.tar"),
        ("run /data/x.tar out=/data/../run", "out=/data/../run"),
        ("run /data/x.tar out=file:///tmp/run", "out=file:///tmp/run"),
        (f"{RUN} --config-dir docs", "--config-dir=docs"),
        ("pack images=/data/x source=csv source.file=/a.csv out=/data/y", "source.file=/a.csv"),
        (f"{RUN} dataset.boxes=[/data/a.csv,voc]", "dataset.boxes=voc"),
        (f"{RUN} -m model.weights=/data/a.pth,/home/b.pth", "model.weights=/home/b.pth"),
    ],
)
def test_even_a_dry_run_refuses_paths_outside_the_volume(command, culprits):
    with pytest.raises(UsageError, match=f"^{re.escape(culprits)}: A pod cannot see your files"):
        run_job_inline("submit", "submit=cronjob", *COMPLETE, "--dry-run", "--", *command.split())


@pytest.mark.parametrize(
    "command",
    [
        f"{RUN} model=google/vit-base-patch16-224 masks.member=seg.png dataset.boxes=none",
        f"{RUN} model.weights=file:///opt/models/a.pth dataset.slice=1/2",
        "reevaluate baseline=main baselines=s3://bucket/baselines out=/data/night",
        "pack images=/data/photos source=csv out=s3://bucket/photos",
    ],
)
def test_urls_and_names_are_accepted(command):
    backend = build_preset_backend("cronjob", *COMPLETE)
    backend.validate(compose_job(command.split(), backend), "x", is_dry_run=False)


@pytest.mark.parametrize("name", ["kuberay", "cronjob"])
def test_an_omission_is_refused_and_a_dry_run_warns_of_it(name, capsys):
    backend = build_preset_backend(name)
    job = compose_job(["run", "dataset=imagenet", "out=/data/run"], backend)
    causes = r"(?s)data/imagenet: .* No volume is mounted .* need an image"
    with pytest.raises(UsageError, match=causes):
        backend.validate(job, "x", is_dry_run=False)
    backend.validate(job, "x", is_dry_run=True)
    assert re.search(causes, capsys.readouterr().err)
    with pytest.raises(UsageError, match="id=My_night: Kubernetes needs a name"):
        backend.validate(job, "My_night", is_dry_run=True)


@pytest.mark.parametrize(("name", "n_pods"), [("kuberay", 3), ("cronjob", 1)])
def test_every_pod_gets_the_pull_secret_and_the_service_account(name, n_pods):
    backend = build_preset_backend(name, "submit.pull_secret=login", "submit.service_account=lab")
    manifest = str(yaml.safe_load(backend.preview(JOB, "x")))
    assert manifest.count("'imagePullSecrets': [{'name': 'login'}]") == n_pods
    assert manifest.count("'serviceAccountName': 'lab'") == n_pods


def test_the_arguments_of_a_cronjob_are_protected_from_yaml_and_from_kubernetes():
    job = replace(JOB, overrides=["a=$(HOME)", "b=$$5", "c=${out}", "d=é🐱\x85"])
    manifest = yaml.safe_load(build_preset_backend("cronjob").preview(job, "2027"))
    (container,) = manifest["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"]
    assert container["args"][1:] == ["a=$$(HOME)", "b=$$$5", "c=${out}", "d=é🐱\x85"]
    assert manifest["metadata"]["name"] == "2027"


def render_pods(name: str, *overrides: str) -> dict[str, dict]:
    manifest = yaml.safe_load(build_preset_backend(name, *overrides).preview(JOB, "x"))
    return {role: template["spec"] for role, template in list_pod_templates(manifest).items()}


@pytest.mark.parametrize("name", ["kuberay", "cronjob"])
def test_booleans_and_numbers_in_selectors_and_tolerations_become_texts(name):
    selector = "+submit.node_selector={nvidia.com/gpu.present:true,rack:7,spot:false}"
    taint = "submit.tolerations=[{key:sku,value:8.6,effect:NoExecute,tolerationSeconds:60}]"
    expected = {"key": "sku", "value": "8.6", "effect": "NoExecute", "tolerationSeconds": 60}
    for role, pod in render_pods(name, selector, taint).items():
        has_gpus = role in ("job", "worker")
        gpu_labels = {"nvidia.com/gpu.present": "true"} if has_gpus else {}
        assert pod["nodeSelector"] == {"rack": "7", "spot": "false"} | gpu_labels
        assert pod["tolerations"][-1] == expected
        assert has_gpus or "'values': ['true']" in str(pod["affinity"])


@pytest.mark.parametrize("name", ["kuberay", "cronjob"])
@pytest.mark.parametrize("gpus", [0, 2])
def test_every_pod_tolerates_gpu_nodes_and_sees_only_the_gpus_that_it_requests(name, gpus):
    selector = "+submit.node_selector={cloud.google.com/gke-accelerator:nvidia-l4,pool:lab}"
    taint = "submit.tolerations=[{key:sku,operator:Exists}]"
    for role, pod in render_pods(name, f"submit.gpus={gpus}", selector, taint).items():
        assert [entry["key"] for entry in pod["tolerations"]] == ["nvidia.com/gpu", "sku"]
        (container,) = pod["containers"]
        n_gpus = container["resources"]["limits"].get("nvidia.com/gpu", 0)
        assert n_gpus == (gpus if role in ("job", "worker") else 0)
        is_blind = {"name": "NVIDIA_VISIBLE_DEVICES", "value": "void"} in container.get("env", [])
        assert is_blind == (n_gpus == 0)
        assert pod["nodeSelector"]["pool"] == "lab"
        assert len(pod["nodeSelector"]) == (1 if gpus and not n_gpus else 2)


def test_a_job_without_gpus_stays_off_tainted_nodes():
    assert not any("tolerations" in pod for pod in render_pods("kuberay", "submit.gpus=0").values())


def is_preferred(pod: dict, labels: dict[str, str]) -> bool:
    """Evaluate a pod's node affinity for a node, as Kubernetes does."""
    (term,) = pod["affinity"]["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
    checks = {
        "DoesNotExist": lambda rule: rule["key"] not in labels,
        "NotIn": lambda rule: labels.get(rule["key"]) not in rule["values"],
    }
    return all(checks[rule["operator"]](rule) for rule in term["preference"]["matchExpressions"])


@pytest.mark.parametrize(
    ("selector", "gpu_node", "is_bound"),
    [
        ("{}", {"nvidia.com/gpu.present": "true"}, False),
        ("{}", {"cloud.google.com/gke-accelerator": "nvidia-l4"}, False),
        ("{gpu-type:a100}", {"gpu-type": "a100"}, False),
        ("{pool:lab}", {"pool": "lab", "kubernetes.azure.com/accelerator": "nvidia"}, True),
    ],
)
def test_the_head_and_the_submitter_leave_gpu_nodes_to_the_workers(selector, gpu_node, is_bound):
    pods = render_pods("kuberay", f"++submit.node_selector={selector}")
    worker = pods.pop("worker")
    assert worker["tolerations"][0]["key"] == "nvidia.com/gpu" and "affinity" not in worker
    assert len(pods) == 2
    for pod in pods.values():
        assert ("tolerations" in pod) == is_bound
        assert is_preferred(pod, {"pool": "lab", "gpu-type": "none"})
        assert not is_preferred(pod, gpu_node)


@pytest.mark.parametrize(("setting", "user"), [("null", None), ("1234", 1234)])
def test_the_user_of_the_pods_can_be_chosen_or_left_to_the_cluster(setting, user):
    for pod in render_pods("kuberay", f"submit.run_as_user={setting}").values():
        assert pod["securityContext"].get("runAsUser") == user
        assert pod["securityContext"]["runAsNonRoot"]
