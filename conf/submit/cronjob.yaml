# Run the job on a schedule on Kubernetes, never twice at once. This needs kubectl.
_target_: pipeline.submission.cronjob.CronJob
schedule: 0 3 * * *  # The cron schedule: minute hour day month weekday
zone: Etc/UTC
image: pixel-quorum:latest  # The container image, built from the Dockerfile.
namespace: default
gpus: 1
cpus: 4
memory: 16Gi
claim: null  # A PersistentVolumeClaim to mount at /data.
secret: null  # A Secret whose keys become environment variables, such as storage credentials and WANDB_API_KEY.
node_selector: {}
deadline_s: 21600  # The seconds after which a run is ended.
