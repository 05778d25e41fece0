apiVersion: v2
name: hypercache
description: A replicated key-value store and cache, with Redis ports and scheduled backups
version: 0.12.0-dev0
appVersion: 0.12.0.dev0
