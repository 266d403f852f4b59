"""The fake of npc. The service never imports it."""
