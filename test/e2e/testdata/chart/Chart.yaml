apiVersion: v2
name: exporter
description: A daemon with what charts have beside theirs
version: 1.0.0
