agent:
  # Bottlerocket, which EKS Auto Mode also runs, enforces SELinux. An ordinary container may not open the eBPF maps that
  # the previous agent has pinned. Nodes without SELinux ignore the type.
  seLinuxType: spc_t
