web: {enabled: true}
