apiVersion: v2
name: diloco
description: A DiLoCo coordinator, GPU workers, or both
type: application
version: 0.8.0
appVersion: 0.8.0
