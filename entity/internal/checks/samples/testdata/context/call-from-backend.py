from meshnode import Entity

counter = Entity("counter", state={"count": 0})
