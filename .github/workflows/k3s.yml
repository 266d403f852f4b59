# Tries the release binary of k3s: an install beside its flannel, and then the short way of docs/k3s.md.
# The other tests use a stand-in for k3s. A release does not wait for this workflow.
name: k3s
on:
  schedule:
    - cron: "43 4 * * 1"
  workflow_dispatch:
permissions:
  contents: read
env:
  K3S_RELEASE: https://github.com/k3s-io/k3s/releases/download/v1.34.3%2Bk3s1
  KUBECONFIG: /etc/rancher/k3s/k3s.yaml
defaults:
  run:
    shell: bash
jobs:
  short-way:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
      - name: Build the image and the chart
        run: BUILDER=docker scripts/build-images
      - name: Download k3s
        working-directory: ${{ runner.temp }}
        run: |
          curl -fsSL --retry 3 --remote-name-all "$K3S_RELEASE/k3s" "$K3S_RELEASE/sha256sum-amd64.txt"
          grep ' k3s$' sha256sum-amd64.txt | sha256sum --check
          sudo install k3s /usr/local/bin/k3s
      # A runner cannot reboot. So k3s gets a container as its machine: a restart of it ends all processes,
      # and gives it a new network namespace and an empty /run, but keeps its disk.
      - name: Start a default k3s
        run: |
          sudo modprobe --all br_netfilter vxlan ip_set xt_set
          sudo mkdir -p /etc/rancher/k3s/config.yaml.d
          cat >"$RUNNER_TEMP/boot" <<'EOF'
          mount --make-rshared /
          # cgroup v2 gives controllers only to the children of a group without processes.
          mkdir -p /sys/fs/cgroup/init
          echo $$ >/sys/fs/cgroup/init/cgroup.procs
          for name in $(cat /sys/fs/cgroup/cgroup.controllers); do echo "+$name" >/sys/fs/cgroup/cgroup.subtree_control; done
          k3s server --write-kubeconfig-mode=644 --disable=traefik,metrics-server &
          wait
          EOF
          printf 'FROM debian:12\nRUN apt-get update && apt-get install -y ca-certificates iproute2 iptables nftables\n' | docker build --tag machine -
          docker network create --subnet 172.30.0.0/24 machines
          docker run --detach --name node --hostname node --privileged --network machines --ip 172.30.0.2 \
            --publish 127.0.0.1:6443:6443 --tmpfs /run:exec --volume /lib/modules:/lib/modules:ro \
            --volume /var/lib/rancher --volume /var/lib/kubelet --volume /etc/rancher/k3s:/etc/rancher/k3s \
            --volume /usr/local/bin/k3s:/usr/local/bin/k3s:ro --volume "$RUNNER_TEMP/boot:/boot.sh:ro" \
            machine bash -e /boot.sh
          timeout 300 sh -c 'until kubectl -n kube-system rollout status deployment/coredns; do sleep 2; done'
          docker exec --interactive node k3s ctr -n k8s.io images import - <build/images/weave-net.tar
      - name: An install beside flannel harms nothing
        run: |
          helm install weave-net build/images/weave-net-*.tgz -n kube-system
          sleep 60
          test -z "$(kubectl get nodes -o 'jsonpath={.items[*].spec.taints}')"
          kubectl -n kube-system logs daemonset/weave-net -c weave | tee /dev/stderr | grep -i k3s
          kubectl -n kube-system rollout restart deployment/coredns
          kubectl -n kube-system rollout status deployment/coredns --timeout=180s
      - name: The short way
        run: |
          printf 'flannel-backend: none\ndisable-network-policy: true\n' | sudo tee /etc/rancher/k3s/config.yaml.d/weave-net.yaml
          docker restart --timeout 0 node
          timeout 300 sh -c 'until kubectl -n kube-system rollout status daemonset/weave-net; do sleep 2; done'
          kubectl -n kube-system rollout restart deployment/coredns
          kubectl -n kube-system rollout status deployment/coredns --timeout=180s
          helm test weave-net -n kube-system --logs
          kubectl -n kube-system exec daemonset/weave-net -- weave verify
          test -z "$(docker exec node ip -br link | grep -E 'flannel|cni0')"
      - if: failure()
        run: |
          docker logs --tail 200 node
          kubectl get nodes,pods,events -A -o wide
          kubectl -n kube-system logs daemonset/weave-net --all-containers --prefix --tail=50
