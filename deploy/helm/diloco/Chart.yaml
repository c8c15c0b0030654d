apiVersion: v2
name: diloco
description: A DiLoCo coordinator, GPU workers, or both
type: application
version: 0.10.0
appVersion: 0.10.0
