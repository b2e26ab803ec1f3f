# Run the job on a schedule on Kubernetes, never twice at once. This needs kubectl.
_target_: pixel_quorum.runtime.submission.cronjob.CronJob
schedule: 0 3 * * *  # The cron schedule: minute hour day month weekday
zone: Etc/UTC  # The time zone of the schedule.
image: null  # The container image, built from the Dockerfile. Every submission needs one.
namespace: default  # The Kubernetes namespace.
gpus: 1  # The GPUs of the pod.
cpus: 4  # The CPUs of the pod.
memory: 16Gi  # The memory of the pod.
claim: null  # A PersistentVolumeClaim to mount at /data.
secret: null  # A Secret whose keys become environment variables, such as storage credentials and WANDB_API_KEY.
node_selector: {}  # The labels that a node must have to run the pods.
deadline_s: 21600  # The seconds after which a run is ended.
