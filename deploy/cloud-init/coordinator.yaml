#cloud-config
# Starts a coordinator on a Debian 12 VM. Set PACKAGES_URL, the host name and the model, and open
# TCP port 7600 in the provider's firewall. This file holds no secret: the VM makes its own keys.
package_update: true
packages: [ca-certificates, curl]

# At every boot, allow BBR, which keeps transfers fast on links that lose packets.
bootcmd:
  - modprobe tcp_bbr && sysctl net.ipv4.tcp_allowed_congestion_control='reno cubic bbr' || true

write_files:
  - path: /var/lib/diloco-coordinator/run.yaml
    content: |
      run:      {name: mine}
      model:    {layers: 6, hidden: 256, heads: 8, ffn: 688, vocab: 2048, tied: true}
      data:     {seq_len: 128}
      train:    {tokens: 100M, batch_tokens: 1024, precision: bf16}
      # join:   {wait_for: 2}  # The number of sites, each of which has its own data.
      security: {hosts: [vm.example.org]}

runcmd:
  - |
    set -eu
    PACKAGES_URL=https://files.example.org/diloco  # Where you uploaded the .deb files.
    VERSION=0.10.0
    cd "$(mktemp -d)"
    for package in dilococtl diloco-coordinator; do
      curl -fsSLO --retry 5 "$PACKAGES_URL/${package}_${VERSION}_$(dpkg --print-architecture).deb"
    done
    DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=300 install -y ./*.deb
    chown -R diloco-coordinator: /var/lib/diloco-coordinator
    systemctl enable --now diloco-coordinator
