# The default role is a StatefulSet.
role: Agent
