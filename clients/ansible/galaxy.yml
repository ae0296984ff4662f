namespace: novacron
name: core
version: 0.5.0-dev
description: Inventory, connection and modules for NovaCron
readme: README.md
authors: [NovaCron maintainers]
license: [Apache-2.0]
tags: [cloud, infrastructure]
